"""The example of batch inference agrees with the same model in this process, and loads it once per actor."""

import os
import runpy
import signal
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.documents.user import TIMEOUT_S, run

import tasksprint

pytestmark = pytest.mark.slow
FOLDER = Path(__file__).resolve().parents[2] / "examples" / "embeddings"
SENTENCES = (FOLDER / "sentences.txt").read_text().splitlines()
TOLERANCE = 1e-5  # Padding changes the order in which the model adds numbers.


@pytest.fixture(scope="module")
def example():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ORT_DISABLE_TELEMETRY", "1")
        for name in ("huggingface_hub", "onnxruntime", "tokenizers"):
            pytest.importorskip(name, reason="pip install '.[dev]'")
        yield SimpleNamespace(**runpy.run_path(str(FOLDER / "embeddings.py")))


@pytest.fixture(scope="module")
def model_folder(example):
    try:
        paths = [example.hf_hub_download(example.MODEL, name) for name in example.FILES]
    except OSError as error:
        pytest.skip(f"cannot download {example.MODEL}: {error}")
    return Path(paths[-1]).parent


@pytest.fixture(scope="module")
def expected(example, model_folder):
    """Run the model on one sentence at a time, without padding and without the example's code."""
    session = example.onnxruntime.InferenceSession(model_folder / "onnx" / "model.onnx")
    tokenizer = example.Tokenizer.from_file(str(model_folder / "tokenizer.json")).compile()
    rows = []
    for sentence in SENTENCES:
        ids = np.array([tokenizer.encode(sentence, padding=None).ids])
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        mean = session.run(None, inputs)[0][0].mean(axis=0)
        rows.append(mean / np.linalg.norm(mean))
    return np.array(rows)


def test_the_readme_s_command_prints_what_it_shows(tmp_path, home, monkeypatch, expected):
    from huggingface_hub.constants import HF_HUB_CACHE

    monkeypatch.setenv("HF_HUB_CACHE", HF_HUB_CACHE)  # The command has another HOME, and would download again.
    words = [sys.executable, str(FOLDER / "embeddings.py"), str(FOLDER / "sentences.txt")]
    output = run([*words, "--query", "My computer is broken.", "--output", "out.npy"], tmp_path, home)
    assert f"```\n{output}```" in (FOLDER / "README.md").read_text()
    np.testing.assert_allclose(np.load(tmp_path / "out.npy"), expected, atol=TOLERANCE)


@pytest.mark.warns
def test_each_actor_loads_the_model_once_and_a_killed_one_is_replaced(tmp_path, example, model_folder, expected):
    with (
        isolated_cluster(tmp_path, hidden=[model_folder]) as cluster,
        cluster.executor(environment=example.WORKER_ENVIRONMENT) as executor,
    ):
        loads, fuse = cluster.shared / "loads", cluster.shared / "fuse"
        loads.touch()

        class Observed(example.Embedder):
            def __init__(self, files):
                super().__init__(files)
                with loads.open("a") as file:
                    print(os.getpid(), file=file)

            @tasksprint.read_only
            def embed(self, sentences):
                if SENTENCES[12] in sentences and fuse.exists():
                    fuse.unlink()
                    os.kill(os.getpid(), signal.SIGKILL)
                return super().embed(sentences)

        def loaders(at_least):
            deadline = time.monotonic() + TIMEOUT_S
            while len(pids := loads.read_text().split()) < at_least and time.monotonic() < deadline:
                time.sleep(0.05)
            return pids

        embedders = executor.actor_pool(2, Observed, executor.put(example.read_model(model_folder)))
        loaders(at_least=2)
        before = example.embed_all(embedders, SENTENCES, 2)
        np.testing.assert_allclose(before, expected, atol=TOLERANCE)
        pids = loaders(at_least=2)
        assert len(pids) == len(set(pids)) == 2

        fuse.touch()
        after = example.embed_all(embedders, SENTENCES, 2)
        assert not fuse.exists()
        np.testing.assert_array_equal(after, before)
        pids = loaders(at_least=3)
        assert len(pids) == len(set(pids)) == 3
