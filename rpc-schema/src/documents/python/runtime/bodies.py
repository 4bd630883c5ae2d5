# The bodies of requests and responses.

# The most that is held in memory of the items of one call, of one reply, or of one line of a stream.
_BYTES_MAX = 256 << 20


@final
class Omitted:
    """The type of `OMITTED`."""

    def __repr__(self) -> str:
        return "OMITTED"


OMITTED = Omitted()
"""An argument that is not sent, so that the server uses its default. `None` is sent as null."""


def _given(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if not isinstance(value, Omitted)}


def _encode(method: _Method[Any], message: object) -> bytes:
    def as_json(value: object) -> object:
        if isinstance(value, _UUID):
            return str(value)
        if isinstance(value, (_Datetime, _Date)):
            return value.isoformat()
        if isinstance(value, (bytes, bytearray)) and method.bytes_as == "base64":
            return base64.b64encode(value).decode()
        if isinstance(value, (bytes, bytearray)) and method.bytes_as == "numbers":
            return list(value)
        kind = type(value).__name__
        raise TypeError(f"{method.name} cannot send a value of the type {kind}: convert it to that of its field")

    return json.dumps(message, default=as_json, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _decode(text: bytes | bytearray) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        raise httpx.DecodingError("the reply is not JSON") from None


class _Buffer:
    """Bytes up to `_BYTES_MAX`. `executed` is the outcome of a call that has more."""

    def __init__(self, method: _Method[Any], executed: Executed) -> None:
        self.data = bytearray()
        self._method = method
        self._executed: Executed = executed

    def add(self, chunk: bytes) -> None:
        if len(self.data) + len(chunk) > _BYTES_MAX:
            message = f"a message has more than {_BYTES_MAX} bytes: use several calls"
            raise RpcError(self._method.name, "out_of_range", message, self._executed)
        self.data += chunk


class _Line(TypedDict):
    """A line of a stream: an item with its position, a heartbeat, or the end."""

    id: NotRequired[str]
    item: NotRequired[Any]
    end: NotRequired[dict[str, Any]]


def _lines(unfinished: _Buffer, chunk: bytes) -> Iterator[_Line]:
    """The lines that `chunk` completes. Those of httpx would also end within a JSON string, as at U+2028."""
    *ends, rest = chunk.split(b"\n")
    for end in ends:
        unfinished.add(end)
        line: _Line = _decode(unfinished.data)
        unfinished.data.clear()
        if not isinstance(line, dict):
            raise httpx.DecodingError("the reply is not a stream")
        yield line
    unfinished.add(rest)
