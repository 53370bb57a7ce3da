from collections.abc import Callable, Iterable
from typing import Any, final

@final
class Lines:
    def __init__(
        self, write: Callable[[bytes], object], refuse: Callable[[Any, Any], object] | None = None
    ) -> None: ...
    def add(self, pairs: Iterable[Any] | None, whole: bool = False) -> int: ...
    def flush(self) -> None: ...
