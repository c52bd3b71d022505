"""Makes 10,000 transfers as a worker, and checks the credits of each tenant.

The arguments are the hosts. The output tells the test when to kill some, and when all are made.
"""

import random
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count

from worker import Service

HOSTS = sys.argv[1:]
TENANTS = [f"tenant/{number} ü" for number in range(20)]
# Few enough that some transfers are refused.
GRANTED = 200
TRANSFERS = 10_000
THREADS = 50
KILL_EVERY = 2000

made = count(KILL_EVERY // 2)


def make_transfers(seed: int) -> tuple[Counter[str], int]:
    """Returns what each tenant has gained, and the number of the repeated calls."""
    rng = random.Random(seed)
    service = Service(rng.sample(HOSTS, len(HOSTS)))
    gains = Counter[str]()
    for _ in range(TRANSFERS // THREADS):
        while True:
            sender, receiver = rng.sample(TENANTS, 2)
            credits = rng.randint(1, 9)
            if service.transfer(sender, receiver, credits):
                break
        gains[sender] -= credits
        gains[receiver] += credits
        if next(made) % KILL_EVERY == 0:
            print("kill", flush=True)
    return gains, service.repeats


def check_credits(service: Service, tenant: str, wanted: int) -> None:
    """Waits for the last messages. The test ends this process if they never add up."""
    print(f"{tenant} has to have {wanted}", file=sys.stderr, flush=True)
    service.wait_until(tenant, lambda overview: overview["credits"] == wanted)


def main() -> None:
    service = Service(HOSTS)
    for tenant in TENANTS:
        assert service.execute(tenant, {"Grant": GRANTED}) == {"Ok": {"Credits": GRANTED}}
    with ThreadPoolExecutor(THREADS) as threads:
        results = list(threads.map(make_transfers, range(THREADS)))
    print("made", flush=True)
    repeats = sum(repeats for _, repeats in results)
    print(f"{repeats} calls were repeated", file=sys.stderr)
    assert repeats > 0
    # A transfer that counted twice would keep the sum, so each tenant has to be right.
    for tenant in TENANTS:
        check_credits(service, tenant, GRANTED + sum(gains[tenant] for gains, _ in results))


if __name__ == "__main__":
    main()
