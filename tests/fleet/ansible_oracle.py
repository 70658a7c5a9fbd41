"""Renders templates with ansible-core, through the calls of its `template` action.

The argument is a variables file, and standard input is a JSON list of templates.
The output lists their texts, with null for an error.
"""

import json
import sys

from ansible.errors import AnsibleError
from ansible.parsing.dataloader import DataLoader
from ansible.plugins.loader import init_plugin_loader
from ansible.template import Templar, trust_as_template


def render(templar, template):
    try:
        result = templar.template(trust_as_template(template), escape_backslashes=False)
    except AnsibleError:
        return None
    return "" if result is None else str(result)


def main():
    init_plugin_loader()
    loader = DataLoader()
    variables = {"ansible_managed": "Ansible managed", **loader.load_from_file(sys.argv[1])}

    texts = [render(Templar(loader, variables=variables), template) for template in json.load(sys.stdin)]
    print(json.dumps(texts))


if __name__ == "__main__":
    main()
