"""The tests of access control that come with python-etcd, against a running server: python_auth.py CLIENT_URL.

They were written for an early 2.x, whose answers have the names of users and roles. In 2.3 and later they have objects, so
that the tests fail with etcd 3.4 (`--enable-v2`) too. Here the client gets the names out of the objects; then the tests
pass with both. Prints a line for each failure and `counted PASSED FAILED`.
"""
import json
import sys
import types
import unittest
import urllib.parse

import etcd
import etcd.auth


class Answer:
    """An answer with names in place of users and roles."""

    def __init__(self, response):
        self.response = response

    def __getattr__(self, name):
        return getattr(self.response, name)

    @property
    def data(self):
        try:
            value = json.loads(self.response.data)
        except ValueError:
            return self.response.data
        for kind, one in (("users", "user"), ("roles", "role")):
            if isinstance(value.get(kind), list):
                value[kind] = [item[one] if isinstance(item, dict) else item for item in value[kind]]
        return json.dumps(value).encode()


class Base(unittest.TestCase):
    """In place of the class that starts a server of its own."""

    @classmethod
    def setUpClass(cls):
        cls.client = etcd.Client(port=6001)
        cls.role = etcd.auth.EtcdRole(cls.client, "test_group")
        cls.role.acls = {"/group/*": "R"}
        # A test grants it; an early 2.x did not ask whether it exists.
        if cls.__name__ == "EtcdUserTest":
            cls.role.write()
        # A test reads the rights that etcd gives to guests by itself. Here an administrator has to grant them.
        if cls.__name__ == "EtcdRoleTest":
            guest = etcd.auth.EtcdRole(cls.client, "guest")
            guest.acls = {"/*": "RW"}
            guest.write()

    @classmethod
    def tearDownClass(cls):
        if cls.__name__ == "EtcdUserTest":
            cls.role.delete()


def main():
    url = urllib.parse.urlsplit(sys.argv[1])
    original = etcd.Client

    class Client(original):
        """The tests use a fixed port."""

        def __init__(self, *arguments, **options):
            if options.get("port") == 6001:
                options.update(host=url.hostname, port=url.port)
            super().__init__(*arguments, **options)

        def api_execute(self, path, *arguments, **options):
            response = super().api_execute(path, *arguments, **options)
            return Answer(response) if path.startswith("/v2/auth/") else response

        def api_execute_json(self, path, *arguments, **options):
            response = super().api_execute_json(path, *arguments, **options)
            return Answer(response) if path.startswith("/v2/auth/") else response

    etcd.Client = Client
    base = types.ModuleType("etcd.tests.integration.test_simple")
    base.EtcdIntegrationTest = Base
    sys.modules[base.__name__] = base
    unittest.TestCase.assertEquals = unittest.TestCase.assertEqual
    from etcd.tests import test_auth
    suite = unittest.defaultTestLoader.loadTestsFromModule(test_auth)
    result = unittest.TestResult()
    suite.run(result)
    failed = result.failures + result.errors
    for test, text in failed:
        print(f"FAILED  python-etcd {test.id().split('test_auth.')[1]}: {text.strip().splitlines()[-1]}")
    print("counted", result.testsRun - len(failed), len(failed))


main()
