"""Trains a small torch model with a parameter server. With --kill, a worker and the server die on the way."""

import hashlib
import os
import signal
import sys
import tempfile
from pathlib import Path

import torch

import tasksprint

ROUNDS, WORKERS, BATCH = 20, 2, 64


def new_model():
    layers = torch.nn.Linear(2, 16), torch.nn.Tanh(), torch.nn.Dropout(0.1), torch.nn.Linear(16, 1)
    return torch.nn.Sequential(*layers)


class Server:
    """Adds up the workers' gradients, and updates the weights when each has pushed one."""

    def __init__(self):
        torch.manual_seed(0)
        self.model = new_model()
        self.optimizer = torch.optim.Adam(self.model.parameters(), lr=0.05)
        self.pushed = []

    @tasksprint.read_only
    def pull(self):
        return self.model.state_dict()

    def push(self, worker, gradients):
        self.pushed.append((worker, gradients))
        if len(self.pushed) == WORKERS:
            # The order of a sum affects its last bits, so it must not be the order of arrival.
            columns = zip(*(each for _, each in sorted(self.pushed, key=lambda it: it[0])), strict=True)
            for parameter, column in zip(self.model.parameters(), columns, strict=True):
                parameter.grad = sum(column) / WORKERS
            self.optimizer.step()
            self.pushed.clear()

    @tasksprint.read_only
    def pid(self):
        return os.getpid()


def work(server, worker, number, marker):
    model = new_model()
    model.load_state_dict(server.pull().result())
    torch.manual_seed(number * WORKERS + worker)
    points = torch.randn(BATCH, 2)
    loss = (model(points) - torch.sin(points.sum(1, keepdim=True))).square().mean()
    loss.backward()
    server.push(worker, [parameter.grad for parameter in model.parameters()]).result()
    if marker and not marker.exists():
        marker.touch()
        print("killing a worker that has pushed its gradients", flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
    return loss.item()


def main(kills):
    with tasksprint.Executor(WORKERS) as ex, tempfile.TemporaryDirectory() as folder:
        server, patient = ex.actor(Server), ex.options(retries=2)
        for number in range(ROUNDS):
            markers = [
                Path(folder, "killed") if kills and (number, each) == (5, 0) else None for each in range(WORKERS)
            ]
            losses = [patient.submit(work, server, each, number, markers[each]) for each in range(WORKERS)]
            if kills and number == 12:
                print("killing the server", flush=True)
                os.kill(server.pid().result(), signal.SIGKILL)
            loss = sum(each.result() for each in losses) / WORKERS
        weights = repr([each.tolist() for each in server.pull().result().values()])
    print(f"loss {loss:.4f}, weights {hashlib.sha256(weights.encode()).hexdigest()[:16]}")


if __name__ == "__main__":
    main("--kill" in sys.argv)
