"""The package's modules import each other in one direction only, also for type annotations."""

import ast
import unittest
from graphlib import TopologicalSorter
from pathlib import Path

import rollcall


def imported(file):
    for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
        if isinstance(node, ast.ImportFrom) and node.level:
            yield from [node.module] if node.module else (it.name for it in node.names)


class Imports(unittest.TestCase):
    def test_there_is_no_cycle(self):
        graph = {it.stem: set(imported(it)) for it in Path(rollcall.__file__).parent.glob("*.py")}
        order = list(TopologicalSorter(graph).static_order())
        self.assertLess(order.index("_room"), order.index("_client"))
