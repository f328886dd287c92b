"""Uses kr8s on the new cluster that KUBECONFIG names."""

import unittest
import urllib.request

import kr8s
from kr8s.objects import ConfigMap, Deployment, Service, new_class, objects_from_files

from support import TIMEOUT, eventually, widget

Widget = new_class("Widget", "shop.test/v1", asyncio=False)


def setUpModule():
    (definition,) = objects_from_files("widgets.yaml")
    kr8s.create([definition, *objects_from_files("web.yaml")])
    definition.wait("condition=Established", timeout=TIMEOUT)
    eventually(Deployment.get("web").ready)


def web_pod():
    return next(pod for pod in Deployment.get("web").pods() if pod.ready())


class Kr8s(unittest.TestCase):
    def test_version_and_discovery(self):
        self.assertEqual(kr8s.version()["major"], "1")
        self.assertLessEqual({"pods", "deployments"}, {resource["name"] for resource in kr8s.api_resources()})
        self.assertTrue(kr8s.whoami())
        self.assertEqual([service.name for service in kr8s.get("svc", field_selector="metadata.name=web")], ["web"])

    def test_create_patch_delete(self):
        settings = ConfigMap({"metadata": {"name": "settings"}, "data": {"a": "1", "b": "2"}})
        settings.create()
        settings.patch({"data": {"a": None}})
        settings.patch([{"op": "add", "path": "/data/c", "value": "3"}], type="json")
        settings.label(season="winter")
        (found,) = kr8s.get("configmaps", namespace=kr8s.ALL, label_selector={"season": "winter"})
        self.assertEqual(found.data, {"b": "2", "c": "3"})
        settings.delete()
        self.assertFalse(settings.exists())

    def test_scale_and_wait(self):
        web = Deployment.get("web")
        web.scale(2)
        web.wait("jsonpath='{.status.readyReplicas}'=2", timeout=TIMEOUT)
        self.assertEqual(len(web.pods()), 2)

    def test_logs(self):
        lines = web_pod().logs(follow=True, timeout=TIMEOUT)
        self.assertIn("listens on 8080", next(lines))
        lines.close()
        self.assertEqual(len(list(web_pod().logs(tail_lines=1))), 1)

    def test_exec(self):
        result = web_pod().exec(["sh", "-c", "echo out; echo err >&2; exit 3"], check=False)
        self.assertEqual((result.stdout, result.stderr, result.returncode), (b"out\n", b"err\n", 3))

    def test_port_forward_and_proxy(self):
        with web_pod().portforward(8080, local_port="auto") as port:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=TIMEOUT) as response:
                self.assertEqual(response.readline(), b"hello\n")
        self.assertIn("hello", Service.get("web").proxy_http_get("/").text)

    def test_custom_resources_and_watch(self):
        small = Widget(widget("small", 1))
        small.create()
        self.assertEqual(small.spec, {"size": 1, "colour": "blue"})
        with self.assertRaisesRegex(kr8s.ServerError, "spec.size"):
            small.patch({"spec": {"size": 0}})

        events = kr8s.watch("widgets", namespace="default")
        self.assertEqual(next(events)[0], "ADDED")
        small.patch({"status": {"built": True}}, subresource="status")
        small.delete()
        for want in "MODIFIED", "DELETED":
            event, changed = next(events)
            self.assertEqual((event, changed.status), (want, {"built": True}))
        events.close()


unittest.main()
