"""Compute an embedding for each line of a text file, with a model that each actor loads once."""

import argparse
import os
from pathlib import Path

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # ONNX Runtime reads this when it is imported.

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Padding, Tokenizer

import tasksprint

MODEL = "Xenova/all-MiniLM-L6-v2"
FILES = ("onnx/model.onnx", "tokenizer.json")
WORKER_ENVIRONMENT = {"ORT_DISABLE_TELEMETRY": os.environ["ORT_DISABLE_TELEMETRY"]}


class Embedder:
    """A sentence-embedding model. It cannot be pickled, so after a failure its constructor runs again."""

    def __init__(self, files):
        network, tokenizer = files
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1  # Each actor has one core.
        self.session = onnxruntime.InferenceSession(network, options, providers=["CPUExecutionProvider"])
        self.tokenizer = Tokenizer.from_str(tokenizer.decode()).compile()

    @tasksprint.read_only
    def embed(self, sentences):
        """Return an array with a unit vector for each sentence, in the direction of the mean of its tokens' vectors."""
        encodings = self.tokenizer.encode_batch(sentences, padding=Padding())
        inputs = {
            "input_ids": np.array([each.ids for each in encodings]),
            "attention_mask": np.array([each.attention_mask for each in encodings]),
            "token_type_ids": np.array([each.type_ids for each in encodings]),
        }
        tokens, *_ = self.session.run(None, {each.name: inputs[each.name] for each in self.session.get_inputs()})
        sums = tokens.sum(axis=1, where=inputs["attention_mask"][:, :, None] == 1)
        return sums / np.linalg.norm(sums, axis=1, keepdims=True)


def read_model(model):
    """Return the contents of the model's files. `model` is a directory, or else a name on the Hugging Face Hub."""
    paths = [Path(model, name) if Path(model).is_dir() else Path(hf_hub_download(model, name)) for name in FILES]
    return [path.read_bytes() for path in paths]


def embed_all(embedders, sentences, batch_size):
    """Give each batch to a free actor, and return the embeddings in the order of the sentences."""
    starts = range(0, len(sentences), batch_size)
    batches = [embedders.embed(sentences[start : start + batch_size]) for start in starts]
    return np.concatenate([batch.result() for batch in batches])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("text", type=Path, help="a UTF-8 file with one sentence on each line")
    parser.add_argument("--query", help="print the three sentences that are closest to this one in meaning")
    parser.add_argument("--output", type=Path, help="save the embeddings in this .npy file")
    parser.add_argument("--model", default=MODEL, help="a name on the Hugging Face Hub, or a directory")
    parser.add_argument("--actors", type=int, default=2)
    parser.add_argument("--batch-size", type=int, default=8)
    parser.add_argument("--address", help="the coordinators of a cluster (default: use this machine)")
    arguments = parser.parse_args()
    if min(arguments.actors, arguments.batch_size) < 1:
        parser.error("--actors and --batch-size must be at least 1")
    try:
        with arguments.text.open(encoding="utf-8") as lines:
            sentences = [line.removesuffix("\n") for line in lines]
    except (OSError, ValueError) as error:
        parser.error(f"cannot read {arguments.text}: {error}")
    if not sentences:
        parser.error(f"{arguments.text} is empty")
    try:
        files = read_model(arguments.model)
    except (OSError, ValueError) as error:
        parser.error(f"cannot get the model {arguments.model}: {error}")

    with tasksprint.Executor(arguments.address or arguments.actors, environment=WORKER_ENVIRONMENT) as executor:
        # `put` sends the model once to each machine, so the machines need neither the files nor access to the Hub.
        embedders = executor.actor_pool(arguments.actors, Embedder, executor.put(files))
        embeddings = embed_all(embedders, sentences, arguments.batch_size)
        print(f"{len(embeddings)} embeddings of {embeddings.shape[1]} dimensions")
        if arguments.output:
            np.save(arguments.output, embeddings)
        if arguments.query:
            similarities = embeddings @ embedders.embed([arguments.query]).result()[0]
            for row in np.argsort(-similarities)[:3]:
                print(f"{similarities[row]:.2f}  {sentences[row]}")


if __name__ == "__main__":
    main()
