"""The scenarios, and the order in which a seed runs them. A scenario is a function that takes a `Trial`."""

import random

from . import faults, overlapping, plain, settings

# Each group gets an equal share of the changes, and maps its scenarios to their weights.
GROUPS = {
    "plain": plain.WEIGHTS,
    "faults": faults.WEIGHTS,
    "overlapping": overlapping.WEIGHTS,
    "settings": settings.WEIGHTS,
}
GROUP_OF = {scenario: group for group, weights in GROUPS.items() for scenario in weights}

# Consecutive seeds begin with these in turn, so that even a short run has each of the most delicate cases.
OPENINGS = [
    overlapping.next_commit_keeps_bad_value,
    overlapping.bad_during_good,
    plain.bad_command,
    faults.balancer_agent_away,
    plain.short_time_limit,
    plain.bad_twice,
]


def deal(weights, dice):
    """Yield scenarios from a shuffled deck, so that none is left out for long."""
    deck = [scenario for scenario, weight in weights.items() for _ in range(weight)]
    while True:
        dice.shuffle(deck)
        yield from deck


def plan(seed, changes, selected):
    """Yield scenarios without end. The caller counts the changes of each group in `changes`."""
    dice = random.Random(seed)
    if selected:
        yield from deal(dict.fromkeys(selected, 1), dice)

    yield OPENINGS[seed % len(OPENINGS)]
    decks = {group: deal(weights, dice) for group, weights in GROUPS.items()}
    # Consecutive seeds continue with these in turn, so that a short run also uses each setting.
    yield list(settings.WEIGHTS)[seed % len(settings.WEIGHTS)]

    while True:
        yield next(decks[min(decks, key=lambda group: changes[group])])
