"""The attributes of any exception. Use this instead of `vars`, which fails for one that mypyc has compiled."""

from collections.abc import Callable
from typing import Any

attributes_of: Callable[[BaseException], dict[str, Any]] = vars(BaseException)["__dict__"].__get__
