# What a method, a call and a client say about sending. All times are in seconds.

_Reply = TypeVar("_Reply")
_Path: TypeAlias = str | os.PathLike[str]


@dataclass(frozen=True)
class _Method(Generic[_Reply]):
    name: str
    read_only: bool = False
    idempotent: bool = False
    timeout: float | None = None
    # How long idempotency keys are kept. Only commands of replicated services have it.
    keep_keys: float | None = None
    error: type[RpcError] = RpcError
    takes_items: bool = False
    # For a stream: the longest silence, and whether another connection can continue it.
    heartbeat: float = math.inf
    resumes: bool = False

    @property
    def unanswered(self) -> Executed:
        """The outcome of a request that has no answer."""
        return "no" if self.read_only else "unknown"


@dataclass(frozen=True)
class _Options:
    timeout: float | None
    headers: Mapping[str, str] | None
    idempotency_key: str | None = None


@dataclass
class _Cluster:
    urls: list[str]
    token: str | Callable[[], str] | None
    headers: Mapping[str, str] | None
    timeout: float
    attempt_timeout: float | None
    # All calls stay with this node until it fails.
    node: int = 0

    def leave(self, node: int) -> None:
        """Moves on from `node`, unless a concurrent call has done so."""
        if self.node == node:
            self.node = (node + 1) % len(self.urls)


def _checked_urls(urls: str | Sequence[str]) -> list[str]:
    listed = urls.split(",") if isinstance(urls, str) else urls
    checked = [url.strip().rstrip("/") for url in listed]
    if not checked:
        raise ValueError("the list of URLs is empty: name at least one node")
    for url in checked:
        if not url.lower().startswith(("http://", "https://")) or not httpx.URL(url).host:
            raise ValueError(f"{url!r} is not a valid server URL: write one such as 'http://127.0.0.1:7101'")
    return checked


def _text(option: str, value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"`{option}` must be a str, not {type(value).__name__}")
    return value
