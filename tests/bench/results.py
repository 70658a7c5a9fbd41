"""The raw measurements of a run, saved as JSON after each change."""
import json
import os
import sys


class Results:
    """`works[work][quantity][side]` lists measurements in the order of time. `about` describes the run."""

    def __init__(self, path, about, works=(), notes=()):
        self.path, self.about, self.works, self.notes = path, about, dict(works), list(notes)

    @classmethod
    def load(cls, path):
        with open(path, encoding="utf-8") as file:
            return cls(path, **json.load(file))

    def save(self):
        with open(self.path + ".new", "w", encoding="utf-8") as file:
            file.write(json.dumps({"about": self.about, "works": self.works, "notes": self.notes}))
        os.replace(self.path + ".new", self.path)

    def add(self, work, side, values):
        for quantity, value in values.items():
            self.works.setdefault(work, {}).setdefault(quantity, {}).setdefault(side, []).append(value)
        print(f"{work}, {side}:", "; ".join("%s %.5g" % item for item in values.items()), file=sys.stderr)
        self.save()

    def note(self, text):
        """Record what was skipped or has failed."""
        print(text, file=sys.stderr)
        self.notes.append(text)
        self.save()

    def get(self, work, quantity, side="oxetcd"):
        return self.works.get(work, {}).get(quantity, {}).get(side, [])

    def ratios(self, work, quantity, other):
        """Each measurement of oxetcd divided by the neighbouring one of another side."""
        return [ours / theirs for ours, theirs in zip(self.get(work, quantity), self.get(work, quantity, other))]
