"""Search for a neural network that reads handwritten digits, and stop the unpromising trials early."""

import argparse
import os
import signal

from sklearn.datasets import load_digits
from sklearn.metrics import log_loss
from sklearn.model_selection import ParameterSampler, train_test_split
from sklearn.neural_network import MLPClassifier

import tasksprint

SPACE = {
    "hidden_layer_sizes": [(16,), (32,), (64,)],
    "learning_rate_init": [1e-5, 1e-4, 1e-3, 1e-2],
    "alpha": [1e-4, 1e-2, 1.0],
}
TRIALS, EPOCHS = 8, 54
RUNGS = (3, 9, 27)  # After these epochs, only the best third of the trials continues.


def train(settings, dies_after=None):
    """Train one network, and return its loss and accuracy on the validation data."""
    images, digits = load_digits(return_X_y=True)
    x, x_valid, y, y_valid = train_test_split(images / 16, digits, random_state=0)
    done, model = tasksprint.restored((0, MLPClassifier(**settings, batch_size=64, random_state=0)))
    for epoch in range(done + 1, EPOCHS + 1):
        model.partial_fit(x, y, classes=range(10))
        tasksprint.report(epoch=epoch, loss=log_loss(y_valid, model.predict_proba(x_valid)), resumed_after=done)
        tasksprint.checkpoint((epoch, model))
        if epoch == dies_after:
            os.kill(os.getpid(), signal.SIGKILL)
    return log_loss(y_valid, model.predict_proba(x_valid)), model.score(x_valid, y_valid)


def search(executor, dies_after=None):
    """Run all trials with asynchronous successive halving, and return their settings by future."""
    retrying = executor.options(retries=2)
    trials = {
        retrying.submit(train, settings, dies_after if number == 0 else None): settings
        for number, settings in enumerate(ParameterSampler(SPACE, TRIALS, random_state=0))
    }
    losses = {epoch: [] for epoch in RUNGS}
    stopped = set()
    for trial, report in executor.as_reported(trials):
        if report["epoch"] in RUNGS and trial not in stopped:
            others = losses[report["epoch"]]
            others.append(report["loss"])
            if report["loss"] > sorted(others)[len(others) // 3]:
                executor.kill(trial)
                stopped.add(trial)
    return trials


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", nargs="?", help="the coordinators of a cluster (default: use this machine)")
    parser.add_argument("--kill-worker", action="store_true", help="kill the first trial's worker after epoch 2")
    arguments = parser.parse_args()
    with tasksprint.Executor(arguments.address) as executor:
        trials = search(executor, 2 if arguments.kill_worker else None)
    for trial in trials:
        last = trial.reported
        resumed = f", resumed after epoch {last['resumed_after']}" if last["resumed_after"] else ""
        print(f"trial {trial.number:2}: loss {last['loss']:.4f} after {last['epoch']:2} epochs{resumed}")
    best = min((trial for trial in trials if not trial.exception()), key=lambda trial: trial.result())
    print(f"best: {trials[best]}, accuracy {best.result()[1]:.3f}")


if __name__ == "__main__":
    main()
