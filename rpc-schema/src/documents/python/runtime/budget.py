# What an answer that is not a node's own says about another attempt, and the budget for such attempts.

# How many retries a client makes at once after refusals, and how soon it gets another if those were refused too.
_BUDGET_RETRIES_MAX = 5
_BUDGET_REFILL_TIME = 2.0

# `down`: no node is behind the proxy, which is like a refused connection. `busy`: a later attempt may pass, and adds to
# the load. `final`: this URL would answer the same again.
_Refusal: TypeAlias = Literal["down", "busy", "final"]


def _refusal_of(status: int) -> _Refusal:
    if status in (502, 504):
        return "down"
    return "busy" if status in (408, 429) or status >= httpx.codes.INTERNAL_SERVER_ERROR else "final"


def _retry_after(value: str) -> float:
    """The wait that a response asks for. The header has seconds, or a date."""
    if re.fullmatch("[0-9]+", value):
        return float(value)
    try:
        return max(email.utils.parsedate_to_datetime(value).timestamp() - time.time(), 0)
    except (ValueError, OverflowError):
        return 0


class _Budget:
    """All calls of a client share it. A retry that gets through gives its share back, so an outage ends for all soon.

    It has no lock, which a fork could leave held. Threads that meet here may get a retry too many.
    """

    def __init__(self) -> None:
        # When it has all retries again.
        self._full_at = -math.inf

    def take(self) -> bool:
        now = time.monotonic()
        if self._full_at - now > (_BUDGET_RETRIES_MAX - 1) * _BUDGET_REFILL_TIME:
            return False
        self._full_at = max(self._full_at, now) + _BUDGET_REFILL_TIME
        return True

    def give_back(self) -> None:
        self._full_at -= _BUDGET_REFILL_TIME


class _Refusals:
    """What the answers so far say about where and when one call may be tried again."""

    def __init__(self, budget: _Budget, url_count: int) -> None:
        self._budget = budget
        self._has_share = False
        # For each URL, the time from which it may be tried.
        self._not_before = [-math.inf] * url_count
        self.last: _Refusal | None = None

    def note(self, node: int, refusal: _Refusal | None, retry_after: float) -> None:
        self.last = refusal
        if refusal != "busy":
            self.note_admission()
        self._has_share = False
        self._not_before[node] = math.inf if refusal == "final" else time.monotonic() + retry_after

    def note_admission(self) -> None:
        """Notes that an attempt was not refused as too many."""
        if self._has_share:
            self._budget.give_back()
        self._has_share = False

    def note_success(self) -> None:
        """A stream may last for days, so earlier answers no longer count."""
        self.note_admission()
        self._not_before = [-math.inf] * len(self._not_before)

    def wait_time(self) -> float:
        """The time until some URL may be tried. It is infinite once each has given a final answer."""
        return max(min(self._not_before) - time.monotonic(), 0)

    def node(self, preferred: int) -> int:
        """The first URL from this one on that may be tried soonest."""
        count = len(self._not_before)
        now = time.monotonic()
        places = [(preferred + step) % count for step in range(count)]
        return min(places, key=lambda place: max(self._not_before[place], now))

    def may_retry_now(self) -> bool:
        if self.last != "busy":
            return True
        self._has_share = self._budget.take()
        return self._has_share
