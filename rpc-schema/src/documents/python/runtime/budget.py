# What an answer that is not a node's own says about another attempt, and the budget for such attempts.

# While all retries are refused, the time between two of them doubles from the first of these to the second.
_PROBE_INTERVAL_MIN = 0.1
_PROBE_INTERVAL_MAX = 2.0
# After this long without a probe, the next refusal belongs to another outage.
_CALM_TIME = 10.0
# What a retry earns by getting through, so that the waiting calls return in waves that double with each round trip.
_SHARES_PER_ADMISSION = 2
# How many of the earned shares outlast a refusal.
_SHARES_KEPT_MAX = 5
# A call that waits for the budget looks at it at least this often. That sends nothing, so the pause does not grow.
_LOOK_INTERVAL = 0.1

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
    """All calls of a client share it. A retry needs a share that another has earned, or else is the next probe.

    It has no lock, which a fork could leave held. Threads that meet here may get a retry too many.
    """

    def __init__(self) -> None:
        self._shares = 0
        self._next_probe_at = -math.inf
        self._probe_interval = _PROBE_INTERVAL_MIN

    def take(self) -> bool:
        if self._shares > 0:
            self._shares -= 1
            return True
        now = time.monotonic()
        if now < self._next_probe_at:
            return False
        if now >= self._next_probe_at + _CALM_TIME:
            self._probe_interval = _PROBE_INTERVAL_MIN
        self._next_probe_at = now + self._probe_interval
        self._probe_interval = min(2 * self._probe_interval, _PROBE_INTERVAL_MAX)
        return True

    def note_admission(self) -> None:
        self._shares += _SHARES_PER_ADMISSION

    def note_refusal(self) -> None:
        self._shares = min(self._shares, _SHARES_KEPT_MAX)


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
        if refusal == "busy":
            self._budget.note_refusal()
        else:
            self.note_admission()
        self._has_share = False
        self._not_before[node] = math.inf if refusal == "final" else time.monotonic() + retry_after

    def note_admission(self) -> None:
        """Notes that an attempt was not refused as too many."""
        if self._has_share:
            self._budget.note_admission()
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
