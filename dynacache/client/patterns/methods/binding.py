"""Finds the object that an operation such as ``invalidate`` is meant for.

Each function takes the ``instance`` of `Operations`, which holds what a method is bound to, if it is.
"""

from collections.abc import Iterable
from typing import Any

import attrs

from dynacache.client.patterns.batch_arguments import ItemArguments
from dynacache.client.patterns.keys.call_keys import KeyMaker
from dynacache.client.patterns.loading.lifecycle import is_cancellation
from dynacache.client.patterns.methods.wrapping import has_unbinding_wrapper
from dynacache.client.patterns.operations import LOST, Wrapped

Instance = tuple[Any, ...]


@attrs.frozen
class Binder:
    """Reads the arguments of one function's operations, which may begin with the object."""

    _keys: KeyMaker
    _name: str

    def bound_to(self, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Instance:
        """Return the object to put before the arguments, nothing if they include it, or `LOST` if it is unknown."""
        begins_with_none = bool(args) and args[0] is None
        if begins_with_none and self._keys.receiver.may_be_replaced(args, kwargs) and self._counts_as_unbound(instance):
            return ()
        if isinstance(instance, Wrapped) or self._may_come_from_object(instance):
            return self._object_for(instance, args, kwargs)
        return LOST if self._is_ambiguous(instance, args, kwargs) else instance

    def _counts_as_unbound(self, instance: Instance) -> bool:
        """Return whether an operation was read from the class, or from a decorator above ``cached``."""
        return not instance and not (self._keys.is_held_by_class and self._may_come_from_object(instance))

    def _may_come_from_object(self, instance: Instance) -> bool:
        """Return whether an unbound operation may have been read from an object, as through wrapt's proxy."""
        if instance or not self._keys.owner or not (self._keys.is_method or self._keys.is_held_by_class):
            return False
        owner = self._keys.known_owner()
        return owner is not None and has_unbinding_wrapper(owner, self._name, instance)

    def lacks_object(self, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Return whether a method's object is neither known nor clearly among the arguments."""
        is_method = isinstance(instance, Wrapped) or (self._keys.is_method and bool(self._keys.owner))
        may_lack = is_method or self._may_come_from_object(instance)
        return may_lack and not instance and self._object_for(instance, args, kwargs) is LOST

    def may_omit_object(self, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Return whether some arguments may be those of a bound method under a wrapper, or a proxy such as wrapt's."""
        receiver = self._keys.receiver
        if isinstance(instance, Wrapped) and (instance or receiver.may_be_given(args, kwargs)):
            return receiver.may_be_omitted(args, kwargs)
        return self.lacks_object(instance, args, kwargs)

    def _object_for(self, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Instance:
        """As `bound_to`, for a caller that may omit the object."""
        receiver = self._keys.receiver
        if not receiver.may_be_omitted(args, kwargs):
            return ()
        if self._is_ambiguous(instance, args, kwargs):
            return LOST
        if self._has_doubtful_object(instance, args) and not receiver.offers(args[0], instance):
            return ()  # objects bind the operation, so it was read from the class
        if receiver.may_be_given(args, kwargs):
            has_more = len(args) + len(kwargs) > 1  # alone, it is an argument, as in ``user.profile.key(user)``
            if not instance or (args[0] is instance[0] and has_more):
                return ()
        return tuple(instance) or LOST

    def _has_doubtful_object(self, instance: Instance, args: tuple[Any, ...]) -> bool:
        """Return whether an unbound operation's first argument is of the method's class, but need not be the object.

        Under a decorator above ``cached``, such an argument is the object if the others allow it.
        """
        return not instance and self._keys.is_held_by_class and bool(args) and self._keys.receiver.accepts(args[0])

    def _is_ambiguous(self, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Return whether some arguments give a key as those of a bound method, and may also begin with the object."""
        receiver = self._keys.receiver
        if not self._has_doubtful_object(instance, args) or not receiver.may_be_omitted(args, kwargs):
            return False
        if not receiver.offers(args[0], instance) or not receiver.may_be_given(args, kwargs):
            return False
        try:
            self._keys.key_of_some((args[0],), *args, **kwargs)
        except Exception as error:  # a template or a key function can raise anything
            if is_cancellation(error):
                raise
            return False
        return True

    def completed(
        self, operation: str, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[Any, ...]:
        """Return the positional arguments of the function itself. Raises TypeError if the object is unknown."""
        instance = self.bound_to(instance, args, kwargs)
        if instance is LOST:
            raise TypeError(self.advice(operation))
        return *instance, *args

    def bound_to_key(self, instance: Instance, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Instance:
        """As `bound_to`, with None for an unknown object. Raises TypeError if the key could then be a wrong one."""
        found = self.bound_to(instance, args, kwargs)
        if found is not LOST:
            return found
        keys = self._keys
        if not args and not keys.depends_on_object and self._counts_as_unbound(instance):
            return ()  # as in ``Shop.sales.key(day=day)``, which is for the class that defines the method
        may_have_object = keys.receiver.may_be_given(args, kwargs) or keys.receiver.may_be_replaced(args, kwargs)
        if keys.varies_by_object or may_have_object:
            raise TypeError(self.advice("key"))
        return (None,)

    def bound_to_items(self, instance: Instance, items: Iterable[Any], shared: dict[str, Any]) -> Instance:
        """As `bound_to`, for the items of a batch. Raises TypeError if the object is unknown."""
        keys = self._keys
        is_wrapped = isinstance(instance, Wrapped) or self._may_come_from_object(instance)
        if not is_wrapped and (instance or not keys.is_held_by_class):
            return instance
        known = tuple(instance)
        if keys.receiver.name in shared:
            return ()
        if not keys.depends_on_object:
            return known
        unbound = ItemArguments(keys.signature, keys.keyed, (), shared)
        calls = list(map(unbound.of, items))
        if calls and self._is_ambiguous(instance, *calls[0]):
            raise TypeError(f"many: a decorator has wrapped the method, so pass the object as {keys.receiver.name}=")
        if not is_wrapped:
            return ()
        have_objects = all(keys.receiver.may_be_given(*call) for call in calls)
        if have_objects and not all(self.bound_to(instance, *call) for call in calls):
            return ()
        if calls and not known:
            raise TypeError("many: a decorator has wrapped the method, so begin each item with the object")
        return known

    def advice(self, operation: str) -> str:
        """Return how to call an operation whose object is unknown."""
        receiver, *others = self._keys.signature.parameters
        arguments = ", ".join([receiver, *(f"{name}=..." for name in others if name in self._keys.keyed)])
        call = f"{receiver}.{self._name}.{operation}({arguments})"
        return (
            f"the method is unbound or another decorator has wrapped it, so pass the object and name the rest: {call}"
        )
