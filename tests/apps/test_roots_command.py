"""Tests of the root finder's input validation and warnings."""

import pytest

from tasksprint.apps.roots import command, plot


def problem_of(**more):
    return command.described(["sin(x)"], (-1, 1), **more)


def test_arguments():
    args = command.described(["x - y", "x + y"], ((-1, 1), (0, 2)), budget=500, seed=9)
    assert args["problem"]["lo"] == [-1.0, 0.0]
    assert args["problem"]["hi"] == [1.0, 2.0]
    assert (args["options"]["budget"], args["options"]["seed"]) == (500, 9)
    assert command.described(["x - y"], (-1, 1), epsilon=1.0)["problem"]["lo"] == [-1.0, -1.0]
    assert problem_of()["warnings"] == []


@pytest.mark.parametrize(
    ("box", "message"),
    [
        ((1, 1), "empty in x1"),
        ((2, 1), "lower bound comes first"),
        ((0, float("inf")), "infinite in x1"),
        ((float("nan"), 1), "infinite in x1"),
        ((), "upper bound: use --box LOW HIGH, or box=LOW,HIGH with `submit`"),
        ((1, 2, 3), "needs a lower and an upper bound"),
        (("a", "b"), "pairs of numbers"),
        ((0, 1, 0, 1), "1 unknowns, but the box has 2 pairs"),
        ((-1e308, 1e308), "too wide"),
    ],
)
def test_invalid_boxes_are_rejected(box, message):
    with pytest.raises(command.InputError, match=message):
        command.described(["sin(x)"], box)


@pytest.mark.parametrize(
    ("more", "message"),
    [
        ({"budget": 3}, "budget must be an integer from 32"),
        ({"budget": 1.5}, "budget must be an integer"),
        ({"seed": -1}, "seed must be an integer"),
        ({"time_s": 0}, "search time"),
        ({"bits": 16}, "32 or 64"),
        ({"epsilon": 0.0}, "epsilon must be above zero"),
        ({"closeness": -1.0}, "closeness must be above zero"),
        ({"starts": "here"}, "unsearched or uniform"),
        ({"hurry": 1}, "unknown options hurry"),
        ({"epsilon": "a"}, "epsilon must be a number, not 'a'"),
        ({"closeness": [1]}, "closeness must be a number"),
        ({"bits": "64"}, "bits must be an integer"),
        ({"dimensions": "2"}, "dimensions must be an integer"),
        ({"dimensions": -1}, "dimensions must not be negative"),
        ({"equations": 3}, "equations is 3, but there are 1 formulas"),
        ({"callable": 3}, "the form module:function, not 3"),
        ({"callable": "module"}, "the form module:function, not 'module'"),
    ],
)
def test_invalid_options_are_rejected(more, message):
    with pytest.raises(command.InputError, match=message):
        problem_of(**more)


@pytest.mark.parametrize("expressions", [3, "x", [["x"]], [3], {"x": 1}])
def test_formulas_must_be_a_list_of_strings(expressions):
    with pytest.raises(command.InputError, match="expressions must be a list of strings"):
        command.described(expressions, (-1, 1))


def test_formulas_and_functions_exclude_each_other():
    with pytest.raises(command.InputError, match=r"either formulas \(in a file: expressions\)"):
        command.described([], (0, 1))
    with pytest.raises(command.InputError, match="either formulas"):
        command.described(["x"], (0, 1), callable="a:b")
    with pytest.raises(command.ExpressionError, match="unknown name 'foo'"):
        command.described(["sin(foo)"], (0, 1))


def test_a_number_among_the_formulas_gets_a_hint_about_the_box():
    with pytest.raises(command.InputError, match="equation 3 is the number 0, .*its own --box"):
        command.arguments(["x - 1", "y - 2", "0", "3", "box=0,3"])


def test_a_function_that_overflows_in_part_of_the_box_gets_a_warning():
    assert "undefined in about" in command.described(["exp(1000*x) - 2"], (-5, 5))["warnings"][0]


def test_warnings():
    assert "constant (3) and never zero" in command.described(["3 + 0*x"], (0, 1))["warnings"][0]
    assert "zero everywhere" in command.described(["0*x"], (0, 1))["warnings"][0]
    assert "undefined" in command.described(["sqrt(x)"], (-1, 1))["warnings"][0]
    coarse = command.described(["sin(x)"], (-1000, 1000), epsilon=1e-9)["warnings"]
    assert "the smallest step at 32 bits changes |f| by" in coarse[0]
    assert command.described(["sin(x)"], (-1000, 1000), epsilon=1e-9, bits=64)["warnings"] == []
    with pytest.raises(command.InputError, match="no finite value anywhere"):
        command.described(["log(-1-x**2)"], (-1, 1))


def test_a_toml_file(tmp_path):
    path = tmp_path / "problem.toml"
    path.write_text('expressions = "sin(x)"\nbox = [-1, 1]\nbudget = 99\npolish = false\n')
    args = command.from_toml(path, seed=4)
    assert args["options"]["budget"] == 99
    assert args["options"]["polish"] is False
    assert args["options"]["seed"] == 4
    path.write_text("surprise = 1")
    with pytest.raises(command.InputError, match="unknown names surprise"):
        command.from_toml(path)
    with pytest.raises(command.InputError, match="cannot read"):
        command.from_toml(tmp_path / "missing.toml")


def test_plotting_without_matplotlib_gives_the_command_to_install_it(monkeypatch):
    def missing(name):
        raise ImportError(name)

    monkeypatch.setattr(plot.importlib, "import_module", missing)
    with pytest.raises(plot.PlottingUnavailable, match=r"pip install .*matplotlib"):
        plot.draw({"problem": {"lo": [0]}}, "x.png")
