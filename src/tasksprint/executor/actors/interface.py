"""The methods of `Executor` for actors and streams."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from tasksprint.executor.actors.creation import Actors
from tasksprint.executor.actors.handles import Actor, ActorPool, Stream
from tasksprint.executor.futures import Call
from tasksprint.executor.options import Options

NO_NESTED_ACTORS = "only the script can create and call actors, not a call or another actor"
_T = TypeVar("_T")


class ActorMethods:
    """A base class of `Executor`, which only documents these methods and passes them on to `Actors`."""

    _actors: Actors

    @property
    def _options(self) -> Options:
        raise NotImplementedError

    def actor(self, cls: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Actor:
        """Create `cls(*args, **kwargs)` in a worker process of its own, and return a handle for calling its methods.

        The calls run one at a time, in the order of submission. Each changes the object exactly once, whichever process
        or machine fails: the actor is rebuilt from its last saved state, and the calls since then are replayed. Their
        effects outside the object may therefore repeat.

        Parameters:
            cls: The class, or a function that returns the object.
            *args: The constructor's positional arguments. Futures are replaced by their results.
            **kwargs: Its keyword arguments.

        Returns:
            The handle. If the constructor raises, the futures of all calls raise `ActorFailed`.

        Raises:
            PicklingError: The class or an argument cannot be pickled.
            ValueError: An option does not apply to actors, or a local Executor has too few slots.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors.create(self, cls, (args, kwargs), self._options)

    def actor_pool(self, count: int, cls: Callable[..., Any], /, *args: Any, **kwargs: Any) -> ActorPool:
        """Create several actors with the same arguments, and return a handle that gives each call to a free one.

        Parameters:
            count: The number of actors.
            cls: The class, or a function that returns the object.
            *args: The constructor's positional arguments.
            **kwargs: Its keyword arguments.

        Returns:
            The handle. The pool works for as long as one of its actors does.

        Raises:
            PicklingError: The class or an argument cannot be pickled.
            ValueError: `count` is less than 1, an option does not apply, or a local Executor has too few slots.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors.create_pool(self, count, cls, (args, kwargs), self._options)

    def named_actor(self, name: str, cls: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Actor:
        """Return the actor with this name, and create it as `actor` does if there is none.

        A named actor lives until `kill` stops it or the Executor's work ends. If the Executor has a name too, the actor
        outlives the script.

        Parameters:
            name: The actor's name.
            cls: The class. An existing actor keeps the code, arguments and options that it was created with.
            *args: The constructor's positional arguments.
            **kwargs: Its keyword arguments.

        Returns:
            A handle to the actor.

        Raises:
            ValueError: The name belongs to an actor of another class, or see `actor`.
            PicklingError: The class or an argument cannot be pickled.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors.find_or_create(self, name, cls, (args, kwargs), self._options)

    def get_actor(self, name: str) -> Actor:
        """Return the actor that `named_actor` has created, in this script or an earlier one. Its class is not needed.

        Parameters:
            name: The actor's name.

        Returns:
            A handle to the actor.

        Raises:
            LookupError: There is no such actor.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors.find(self, name)

    def save(self, actor: Actor) -> Call[None]:
        """Save an actor after the calls that have been submitted so far, so that they are never replayed.

        Actors are also saved automatically, about a second after a change.

        Parameters:
            actor: An actor of this Executor.

        Returns:
            A future that is done once the state survives the loss of a machine. It raises `PicklingError` if the object
            cannot be pickled.

        Raises:
            ValueError: The actor is a pool, or does not come from this Executor.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors.save(actor)

    def stream(self, generate: Callable[..., Iterable[_T]], /, *args: Any, **kwargs: Any) -> Stream[_T]:
        """Run the generator `generate(*args, **kwargs)` on the cluster, and iterate over its items as they are made.

        The generator pauses when it is far ahead of the reader. If its process is lost, it runs again from its start,
        and the items that have already arrived are skipped.

        Parameters:
            generate: A generator function, or any function that returns an iterable.
            *args: Its positional arguments. Futures are replaced by their results.
            **kwargs: Its keyword arguments.

        Returns:
            An iterator over the items. Read it before the Executor is shut down.

        Raises:
            PicklingError: The function or an argument cannot be pickled.
            ValueError: An option does not apply to streams.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors.stream(self, generate, (args, kwargs), self._options)
