"""Uses both Python libraries in the pod team/reporter, whose role is in inpod_test.go."""

import unittest

import kr8s
from kr8s.objects import ConfigMap
from kubernetes import client, config, watch

config.load_incluster_config()
core = client.CoreV1Api()
kr8s_api = kr8s.api(namespace="team")  # kr8s ignores the service account's namespace


class InPod(unittest.TestCase):
    def test_official_client_does_what_the_role_allows(self):
        events = watch.Watch().stream(core.list_namespaced_pod, "team")
        name = next(events)["object"].metadata.name
        events.close()
        core.patch_namespaced_config_map("report", "team", {"data": {"official": name}})

    def test_official_client_is_refused_the_rest(self):
        for what, request in {
            "another resource": lambda: core.list_namespaced_secret("team"),
            "another name": lambda: core.read_namespaced_config_map("script", "team"),
            "another verb": lambda: core.delete_namespaced_config_map("report", "team"),
            "another namespace": lambda: core.list_namespaced_pod("default"),
            "all namespaces": core.list_pod_for_all_namespaces,
        }.items():
            with self.subTest(what):
                with self.assertRaises(client.ApiException) as caught:
                    request()
                self.assertEqual(caught.exception.status, 403)

    def test_kr8s_does_what_the_role_allows(self):
        (pod,) = kr8s_api.get("pods")
        pod.wait("condition=Ready", timeout=180)
        print("marker", flush=True)
        self.assertTrue(any("marker" in line for line in pod.logs(follow=True)))
        ConfigMap("report", namespace="team", api=kr8s_api).patch({"data": {"kr8s": pod.name}})

    def test_kr8s_is_refused_the_rest(self):
        with self.assertRaisesRegex(kr8s.ServerError, "system:serviceaccount:team:reporter.* cannot list"):
            list(kr8s_api.get("secrets"))


unittest.main()
