# Keeping tokens out of reports. A debugger or an error tracker shows the variables of each frame of a traceback.

_Value = TypeVar("_Value")


@dataclass(frozen=True, repr=False)
class _Secret(Generic[_Value]):
    """Holds a value in a variable without showing it."""

    value: _Value


class _HiddenFrames:
    """Removes the frames of all that a `with` block has called from an exception, and from those that led to it."""

    def __enter__(self) -> None:
        # The caller may be handling an exception of its own, which keeps its frames.
        self._outer = sys.exc_info()[1]

    def __exit__(
        self, kind: object, error: builtins.BaseException | None, traceback: types.TracebackType | None
    ) -> None:
        if error is None or traceback is None:
            return
        traceback.tb_next = None
        for cause in _causes(error):
            if cause is self._outer:
                break
            cause.__traceback__ = None


def _causes(error: builtins.BaseException) -> list[builtins.BaseException]:
    """The exceptions that led to this one, the earliest last."""
    causes: list[builtins.BaseException] = []
    cause = error.__cause__ or error.__context__
    while cause is not None and cause is not error and cause not in causes:
        causes.append(cause)
        cause = cause.__cause__ or cause.__context__
    return causes
