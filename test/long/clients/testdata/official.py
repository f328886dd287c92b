"""Uses the official Python client on the new cluster that KUBECONFIG names."""

import contextlib
import json
import re
import unittest

import yaml
from kubernetes import client, config, dynamic, stream, utils, watch

from support import TIMEOUT, eventually, widget

config.load_kube_config()
core, apps, custom = client.CoreV1Api(), client.AppsV1Api(), client.CustomObjectsApi()
WIDGETS = ("shop.test", "v1", "default", "widgets")


def setUpModule():
    utils.create_from_yaml(client.ApiClient(), "web.yaml")
    with open("widgets.yaml") as file:
        client.ApiextensionsV1Api().create_custom_resource_definition(yaml.safe_load(file))
    eventually(lambda: "shop.test" in [group.name for group in client.ApisApi().get_api_versions().groups])
    eventually(lambda: apps.read_namespaced_deployment_status("web", "default").status.ready_replicas)


def web_pod():
    return core.list_namespaced_pod("default", label_selector="app=web").items[0].metadata.name


def config_map(name, labels=None, **data):
    return client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name, labels=labels), data=data)


def typed_apis():
    """Yield the generated class of each group version that both the server and the client know."""
    yield client.CoreV1Api
    for group in client.ApisApi().get_api_versions().groups:
        for version in group.versions:
            words = group.name.removesuffix(".k8s.io").split(".") + [version.version, "api"]
            if api := getattr(client, "".join(word.capitalize() for word in words), None):
                yield api


class Official(unittest.TestCase):
    @contextlib.contextmanager
    def refused(self, code, reason):
        with self.assertRaises(client.ApiException) as caught:
            yield
        self.assertEqual((caught.exception.status, json.loads(caught.exception.body)["reason"]), (code, reason))

    def test_version_and_discovery(self):
        self.assertEqual(client.VersionApi().get_code().major, "1")
        self.assertEqual(client.CoreApi().get_api_versions().versions, ["v1"])
        self.assertEqual(client.AppsApi().get_api_group().preferred_version.version, "v1")
        self.assertIn("jwks_uri", client.WellKnownApi().get_service_account_issuer_open_id_configuration())
        self.assertIn("keys", client.OpenidApi().get_service_account_issuer_open_id_keyset())

    def test_every_object_fits_the_typed_models(self):
        # A model raises an error if a required field is missing.
        listed = set()
        for api in typed_apis():
            if api is client.EventsV1Api:
                continue  # its model requires eventTime, which core Events lack in Kubernetes too
            for resource in api().get_api_resources().resources:
                kind = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", resource.kind).lower()
                method = f"list_{kind}_for_all_namespaces" if resource.namespaced else f"list_{kind}"
                if "list" in resource.verbs and hasattr(api, method):
                    with self.subTest(api=api.__name__, method=method):
                        getattr(api(), method)()
                        listed.add(resource.kind)
        self.assertLessEqual({"Node", "Pod", "EndpointSlice", "ClusterRole", "APIService", "CSINode"}, listed)

    def test_create_read_replace_delete(self):
        first = core.create_namespaced_config_map("default", config_map("crud", season="winter"))
        with self.refused(409, "AlreadyExists"):
            core.create_namespaced_config_map("default", config_map("crud"))
        first.data["season"] = "spring"
        core.replace_namespaced_config_map("crud", "default", first)
        with self.refused(409, "Conflict"):
            core.replace_namespaced_config_map("crud", "default", first)
        self.assertEqual(core.read_namespaced_config_map("crud", "default").data, {"season": "spring"})
        self.assertEqual(core.delete_namespaced_config_map("crud", "default").status, "Success")
        with self.refused(404, "NotFound"):
            core.read_namespaced_config_map("crud", "default")

    def test_patches(self):
        core.create_namespaced_config_map("default", config_map("patched", a="1", b="2"))
        # The client sends a dict as a strategic merge patch, and a list as a JSON patch.
        core.patch_namespaced_config_map("patched", "default", {"data": {"a": None, "c": "3"}})
        patched = core.patch_namespaced_config_map("patched", "default", [{"op": "replace", "path": "/data/b", "value": "4"}])
        self.assertEqual(patched.data, {"b": "4", "c": "3"})
        scale = apps.patch_namespaced_deployment_scale("web", "default", {"spec": {"replicas": 3}}, dry_run="All")
        self.assertEqual(scale.spec.replicas, 3)
        self.assertEqual(apps.read_namespaced_deployment("web", "default").spec.replicas, 1)

    def test_pages_and_watch(self):
        selected = {"namespace": "default", "label_selector": "paged"}
        for name in "abc":
            core.create_namespaced_config_map("default", config_map(name, labels={"paged": "yes"}))
        first = core.list_namespaced_config_map(limit=2, **selected)
        second = core.list_namespaced_config_map(limit=2, _continue=first.metadata._continue, **selected)
        self.assertEqual([[item.metadata.name for item in page.items] for page in (first, second)], [["a", "b"], ["c"]])

        core.patch_namespaced_config_map("a", "default", {"data": {"changed": "yes"}})
        events = watch.Watch().stream(
            core.list_namespaced_config_map, resource_version=first.metadata.resource_version, timeout_seconds=TIMEOUT, **selected
        )
        self.assertEqual(next(events)["object"].data, {"changed": "yes"})
        core.delete_collection_namespaced_config_map(**selected)
        self.assertEqual([next(events)["type"] for _ in "abc"], ["DELETED"] * 3)
        events.close()

    def test_logs(self):
        self.assertIn("listens on 8080", eventually(lambda: core.read_namespaced_pod_log(web_pod(), "default")))
        lines = watch.Watch().stream(core.read_namespaced_pod_log, web_pod(), "default")
        self.assertIn("listens on 8080", next(lines))
        lines.close()

    def test_exec(self):
        # A stream replaces its client's transport, so it gets a client of its own.
        shell = stream.stream(
            client.CoreV1Api().connect_get_namespaced_pod_exec, web_pod(), "default",
            command=["sh", "-c", "read word; echo out $word; echo err >&2; exit 3"],
            stdin=True, stdout=True, stderr=True, _preload_content=False,
        )
        shell.write_stdin("in\n")
        shell.run_forever(timeout=TIMEOUT)
        self.assertEqual((shell.read_stdout(), shell.read_stderr(), shell.returncode), ("out in\n", "err\n", 3))

    def test_port_forward_and_proxy(self):
        forward = stream.portforward(client.CoreV1Api().connect_get_namespaced_pod_portforward, web_pod(), "default", ports="8080")
        connection = forward.socket(8080)
        connection.settimeout(TIMEOUT)
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        self.assertIn(b"200 OK", connection.recv(4096))
        connection.close()
        self.assertIn("hello", core.connect_get_namespaced_pod_proxy(web_pod() + ":8080", "default"))

    def test_custom_resources(self):
        created = custom.create_namespaced_custom_object(*WIDGETS, widget("small", 1))
        self.assertEqual(created["spec"], {"size": 1, "colour": "blue"})
        with self.refused(422, "Invalid"):
            custom.create_namespaced_custom_object(*WIDGETS, widget("empty", 0))
        tried = custom.patch_namespaced_custom_object(*WIDGETS, "small", {"spec": {"size": 9}}, dry_run="All")
        self.assertEqual(tried["spec"]["size"], 9)
        custom.patch_namespaced_custom_object_status(*WIDGETS, "small", {"status": {"built": True}})
        custom.delete_namespaced_custom_object(*WIDGETS, "small")

        events = watch.Watch().stream(
            custom.list_namespaced_custom_object, *WIDGETS, resource_version=created["metadata"]["resourceVersion"], timeout_seconds=TIMEOUT
        )
        for want in "MODIFIED", "DELETED":
            event = next(events)
            self.assertEqual((event["type"], event["object"]["spec"]["size"], event["object"]["status"]), (want, 1, {"built": True}))
        events.close()

    def test_dynamic_client_applies_server_side(self):
        api = dynamic.DynamicClient(client.ApiClient())
        widgets = api.resources.get(api_version="shop.test/v1", kind="Widget")
        api.server_side_apply(widgets, widget("applied", 1), namespace="default", field_manager="first")
        with self.assertRaises(dynamic.exceptions.ConflictError):
            api.server_side_apply(widgets, widget("applied", 2), namespace="default", field_manager="second")
        api.server_side_apply(widgets, widget("applied", 2), namespace="default", field_manager="second", force_conflicts=True)
        self.assertEqual(widgets.get("applied", namespace="default").spec.size, 2)


unittest.main()
