"""Detection of the GPUs that a client offers to tasks."""

from pathlib import Path

import pytest

from tasksprint.programs import gpus
from tasksprint.programs.inherited import clean_environment

THREE = "GPU 0: A100 (UUID: GPU-aa11)\nGPU 1: A100 (UUID: GPU-aa22)\nGPU 2: A100 (UUID: GPU-bb33)"
PARTITIONED = """GPU 0: A100 (UUID: GPU-aa11)
  MIG 3g.20gb     Device  0: (UUID: MIG-cc44)
  MIG 1g.5gb      Device  1: (UUID: MIG-dd55)
GPU 1: A100 (UUID: GPU-aa22)"""


@pytest.fixture(autouse=True)
def no_gpus(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(gpus, "DEVICE_FILES", tmp_path)


def install_nvidia_smi(folder: Path, listing: str, exit_code: int = 0) -> None:
    (folder / "nvidia-smi").write_text(f"#!/bin/sh\necho '{listing}'\nexit {exit_code}\n")
    (folder / "nvidia-smi").chmod(0o755)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("2,0", "2 0"), (" 1, 2", "1 2"), ("1gpu,02", "1 2"), ("", ""), ("-1", ""), ("NoDevFiles", ""),
        ("0,2,-1,1", "0 2"), ("0,7,1", "0"), ("0,,1", "0"), ("1,1", ""),
        ("GPU-bb,GPU-aa11", "GPU-bb GPU-aa11"), ("GPU-bb,GPU-aa", "GPU-bb"), ("GPU-ff", ""), ("GPU-b,GPU-bb33", ""),
        ("MIG-cc44,MIG-dd55", "MIG-cc44 MIG-dd55"), ("MIG-GPU-aa11/1/0", "MIG-GPU-aa11/1/0"),
    ],
)  # fmt: skip
def test_the_variable_is_read_as_by_cuda(
    value: str, expected: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    install_nvidia_smi(tmp_path, THREE)
    monkeypatch.setenv(gpus.VARIABLE, value)
    assert gpus.devices() == expected.split()


def test_a_count_takes_the_first_visible_gpus_and_cannot_exceed_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(gpus.VARIABLE, "3,5")
    assert (gpus.devices(), gpus.devices(1)) == (["3", "5"], ["3"])
    with pytest.raises(gpus.TooFewGpus, match="CUDA_VISIBLE_DEVICES='3,5' allows only 2"):
        gpus.devices(3)


def test_without_the_variable_a_count_is_trusted() -> None:
    assert (gpus.devices(2), gpus.devices(0), gpus.devices()) == (["0", "1"], [], [])


@pytest.mark.parametrize(("listing", "expected"), [(THREE, "0 1 2"), (PARTITIONED, "MIG-cc44 MIG-dd55 1")])
def test_gpus_are_detected_with_nvidia_smi(listing: str, expected: str, tmp_path: Path) -> None:
    install_nvidia_smi(tmp_path, listing)
    assert gpus.devices() == expected.split()
    assert gpus.devices(2) == expected.split()[:2]


def test_device_files_are_numbered_from_zero_when_nvidia_smi_fails(tmp_path: Path) -> None:
    install_nvidia_smi(tmp_path, "Failed to initialize NVML", 255)
    for name in ("nvidia3", "nvidia5", "nvidiactl", "nvidia-uvm"):
        (tmp_path / name).touch()
    assert gpus.devices() == ["0", "1"]


@pytest.mark.parametrize(("allocated", "expected"), [("", ""), ("2", "2"), ("4,5,6", "0 1 2")])
def test_a_slurm_job_without_the_variable_has_only_its_own_gpus(
    allocated: str, expected: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """In the last case, Slurm hides the other GPUs, so nvidia-smi numbers the job's from 0."""
    install_nvidia_smi(tmp_path, THREE)
    monkeypatch.setenv("SLURM_CPUS_ON_NODE", "1")
    monkeypatch.setenv("SLURM_JOB_GPUS", allocated)
    assert gpus.devices() == expected.split()
    if allocated:
        with pytest.raises(gpus.TooFewGpus, match="Slurm has allocated only"):
            gpus.devices(4)


@pytest.mark.parametrize(
    ("variables", "order"),
    [
        ({}, "PCI_BUS_ID"), ({gpus.ORDER: "FASTEST_FIRST"}, "PCI_BUS_ID"), ({gpus.VARIABLE: "1"}, None),
        ({gpus.VARIABLE: "1", gpus.ORDER: "FASTEST_FIRST"}, "FASTEST_FIRST"),
        ({gpus.VARIABLE: "1", "SLURM_CPUS_ON_NODE": "1", "SLURM_JOB_GPUS": "1,2"}, "PCI_BUS_ID"),
    ],
)  # fmt: skip
def test_an_index_keeps_the_order_of_whoever_chose_it(
    variables: dict[str, str], order: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(gpus.ORDER, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert clean_environment(gpus.visible(["1"])).get(gpus.ORDER) == order
    assert not gpus.visible([])
