"""The global settings of common libraries, which a script changes through functions that leave no other trace."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple


class _Settings(NamedTuple):
    read: Callable[[Any], dict[Any, Any]]  # It takes the module, and returns the value of each setting.
    write: Callable[[Any, Any, Any], object]  # It takes the module, the name of a setting and a value.


def _flat(tree: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in tree.items():
        found |= _flat(value, f"{prefix}{key}.") if isinstance(value, dict) else {prefix + key: value}
    return found


def _dialects(csv: Any) -> dict[str, Any]:
    names = ("delimiter", "quotechar", "escapechar", "doublequote", "skipinitialspace", "lineterminator", "quoting")
    return {each: {name: getattr(csv.get_dialect(each), name) for name in names} for each in csv.list_dialects()}


def _of_torch(torch: Any) -> dict[str, Any]:
    return {
        "set_default_dtype": torch.get_default_dtype(),
        "set_grad_enabled": torch.is_grad_enabled(),
        "set_float32_matmul_precision": torch.get_float32_matmul_precision(),
        "use_deterministic_algorithms": torch.are_deterministic_algorithms_enabled(),
    }


def _of_mpmath(mpmath: Any) -> dict[tuple[str, str], Any]:
    names = [("mp", "prec"), ("mp", "pretty"), ("mp", "trap_complex"), ("iv", "prec")]
    return {(context, name): getattr(getattr(mpmath, context), name) for context, name in names}


def _call(module: Any, name: str, value: Any) -> None:
    getattr(module, name)(value)


_BY_MODULE = {
    "csv": _Settings(_dialects, lambda it, name, value: it.register_dialect(name, **value)),
    "locale": _Settings(
        lambda it: {kind: it.setlocale(kind) for kind in (it.LC_NUMERIC, it.LC_TIME, it.LC_COLLATE, it.LC_MONETARY)},
        lambda it, kind, value: it.setlocale(kind, value),
    ),
    "gmpy2": _Settings(lambda it: {"set_context": it.get_context()}, _call),
    "jax": _Settings(
        lambda it: {name: it.config.values[name] for name in ("jax_enable_x64", "jax_default_matmul_precision")},
        lambda it, name, value: it.config.update(name, value),
    ),
    # The backend depends on the display of the machine.
    "matplotlib": _Settings(
        lambda it: {name: each for name, each in dict.items(it.rcParams) if not name.startswith(("backend", "inter"))},
        lambda it, name, value: it.rcParams.update({name: value}),
    ),
    "mpmath": _Settings(_of_mpmath, lambda it, key, value: setattr(getattr(it, key[0]), key[1], value)),
    "numpy": _Settings(
        lambda it: {name: each for name, each in it.get_printoptions().items() if name != "override_repr"},
        lambda it, name, value: it.set_printoptions(**{name: value}),
    ),
    "pandas": _Settings(
        lambda it: {
            name: each for name, each in _flat(it._config.config._global_config).items() if "encod" not in name
        },
        lambda it, name, value: it.set_option(name, value),
    ),
    "scipy.special": _Settings(lambda it: it.geterr(), lambda it, name, value: it.seterr(**{name: value})),
    "sklearn": _Settings(lambda it: it.get_config(), lambda it, name, value: it.set_config(**{name: value})),
    "torch": _Settings(_of_torch, _call),
    "xarray": _Settings(lambda it: dict(it.get_options()), lambda it, name, value: it.set_options(**{name: value})),
}
MODULES = frozenset(_BY_MODULE)


def read(name: str) -> dict[Any, Any]:
    """Return the settings of a library, or {} if it is not imported."""
    with suppress(Exception):  # Its import may still be in progress, or it may be another version.
        return _BY_MODULE[name].read(sys.modules[name])
    return {}


def write(name: str, settings: dict[Any, Any]) -> list[str]:
    """Change the settings of an imported library that differ from these. Return a description of each failure."""
    present, failures = read(name), []
    with warnings.catch_warnings(action="ignore"):
        for key, value in settings.items():
            try:
                if key not in present or repr(present[key]) != repr(value):
                    _BY_MODULE[name].write(sys.modules[name], key, value)
            except Exception as error:
                if key in present:  # Otherwise the machine has another version of the library.
                    failures.append(f"the setting {key!r} of {name} cannot be {value!r} in the workers: {error}")
    return failures
