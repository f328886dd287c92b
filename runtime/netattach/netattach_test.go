package netattach_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// Pods request additional interfaces with Multus's annotation, which names NetworkAttachmentDefinitions as
// [NAMESPACE/]NAME[@INTERFACE] or in JSON. The test's pod is in the namespace shop.

const (
	plain  = `{"cniVersion":"1.0.0","name":"x","type":"macvlan"}`
	fixed  = `{"cniVersion":"1.0.0","name":"x","type":"macvlan","capabilities":{"ips":true},"ipam":{"type":"static","addresses":[{"address":"192.0.2.7/24"}]}}`
	static = `{"cniVersion":"1.0.0","name":"x","plugins":[{"type":"macvlan","capabilities":{"ips":true}},{"type":"tuning","capabilities":{"mac":true}}]}`
)

func networkDefinition(namespace, name, config string, annotations map[string]string) *api.Custom {
	d := &api.Custom{Resource: netattach.Resource}
	d.Object = map[string]any{"spec": map[string]any{"config": config}}
	d.SetNamespace(namespace)
	d.SetName(name)
	d.SetAnnotations(annotations)
	return d
}

// lookup returns the test's networks and their CRD. enabled is the CRD's annotation that makes Troupe implement it.
// ShareAnnotation lists the other namespaces that can use a network.
func lookup(enabled string) netattach.Lookup {
	objects := []api.Object{&apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: netattach.Resource, Annotations: map[string]string{netattach.EnableAnnotation: enabled}},
	}}
	return netattach.In(append(objects,
		networkDefinition("shop", "own", plain, nil),
		networkDefinition("shop", "unnamed", `{"type": "macvlan", "cniVersion": "0.4.0"}`, nil),
		networkDefinition("shop", "manual", `{"cniVersion": "1.0.0", "type": "macvlan", "capabilities": {"ips": true}, "ipam": {"type": "static"}}`, nil),
		networkDefinition("shop", "fixed", fixed, nil),
		networkDefinition("shop", "broken", `{"password": secret}`, nil),
		networkDefinition("net", "shared", static, map[string]string{netattach.ShareAnnotation: "blog, shop"}),
		networkDefinition("net", "public", plain, map[string]string{netattach.ShareAnnotation: "*"}),
		networkDefinition("net", "private", plain, map[string]string{netattach.ShareAnnotation: "shopping"}),
	))
}

func pod(networks string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Annotations: map[string]string{netattach.Annotation: networks}}}
}

// As in Multus, an interface's default name is "net" plus its position in the list. A configuration without a name gets
// that of its object.
func TestResolve(t *testing.T) {
	for text, want := range map[string][]container.Attachment{
		" ":     nil,
		"[]":    nil,
		"fixed": {{Network: "shop/fixed", Config: fixed, Interface: "net1"}},
		"own, net/public@lan,unnamed": {
			{Network: "shop/own", Config: plain, Interface: "net1"},
			{Network: "net/public", Config: plain, Interface: "lan"},
			{Network: "shop/unnamed", Config: `{"cniVersion":"0.4.0","name":"unnamed","type":"macvlan"}`, Interface: "net3"},
		},
		`[{"name": "shared", "namespace": "net", "ips": ["192.0.2.7/24", "2001:db8::7"], "mac": "02:00:00:00:00:07"}]`: {
			{Network: "net/shared", Config: static, Interface: "net1", IPs: []string{"192.0.2.7/24", "2001:db8::7"}, MAC: "02:00:00:00:00:07"},
		},
	} {
		got, err := netattach.Resolve(pod(text), lookup("true"))
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("%s: %v\n%s", text, err, diff)
		}
	}
}

func TestResolveRejects(t *testing.T) {
	for text, want := range map[string]string{
		"net/private": "the network net/private does not exist, or the namespace shop is not allowed",
		"net/missing": "the network net/missing does not exist, or the namespace shop is not allowed",
		"broken":      "shop/broken has an invalid configuration: ask",
		"manual":      `assigns no address by itself: request one, as in [{"name": "manual"`,
		`[{"name": "manual", "ips": ["192.0.2.9"]}]`: "prefix length to 192.0.2.9",
		"own,":                             `"" is not the name of a network`,
		"a/b/c":                            "is not the name of a network",
		"A/own":                            "is not the name of a namespace",
		"own@eth0":                         "is reserved",
		"own@../x":                         "is not an interface name",
		"own@net2,own":                     "two networks have the interface net2",
		strings.Repeat("own,", 16) + "own": "at most 16",
		`{"name": "own"}`:                  "is not a JSON list",
		`[null]`:                           "is not the name of a network",
		`[{"name": "own", "default-route": ["192.0.2.1"]}]`: `"default-route" is not supported`,
		`[{"name": "own", "cni-args": {}}]`:                 `"cni-args" is not supported`,
		`[{"name": "own", "ips": ["192.0.2.7/24"]}]`:        `does not let pods set "ips"`,
		`[{"name": "own", "mac": "02:00:00:00:00:07"}]`:     `does not let pods set "mac"`,
		`[{"name": "own", "ips": ["fe80::1%;K=V"]}]`:        "is not an IP address",
		`[{"name": "own", "mac": "ff:ff:ff:ff:ff:ff"}]`:     "is not a unicast MAC address",
	} {
		if _, err := netattach.Resolve(pod(text), lookup("true")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
	p := pod("own")
	p.Spec.HostNetwork = true
	if _, err := netattach.Resolve(p, lookup("true")); err == nil || !strings.Contains(err.Error(), "hostNetwork") {
		t.Errorf("with hostNetwork: %v", err)
	}
}

// The cluster may run Multus itself, which then handles the annotation.
func TestTheAnnotationIsIgnoredWithoutTroupesCRD(t *testing.T) {
	for _, get := range []netattach.Lookup{lookup(""), func(api.Key) api.Object { return nil }} {
		for _, text := range []string{"own", "[invalid"} {
			if got, err := netattach.Resolve(pod(text), get); got != nil || err != nil {
				t.Errorf("%s: got %v, %v; want the annotation ignored", text, got, err)
			}
		}
	}
}

// key and value are an annotation of the network. want is part of the first error, or empty for a valid network.
func TestValidate(t *testing.T) {
	for _, c := range []struct{ config, key, value, want string }{
		{config: static, key: netattach.ShareAnnotation, value: "a, b,*"},
		{config: "", want: "must contain"},
		{config: "[]", want: "in JSON"},
		{config: "null", want: "cniVersion"},
		{config: `{"cniVersion": "1.0.0"}`, want: "file name"},
		{config: `{"cniVersion": "1.0.0", "type": "../sh"}`, want: "file name"},
		{config: `{"cniVersion": "1.0.0", "type": "ptp", "ipam": {"type": "/bin/sh"}}`, want: "file name"},
		{config: `{"cniVersion": "1.0.0", "type": "ptp", "name": "../x"}`, want: `"name"`},
		{config: `{"cniVersion": "1.0.0", "plugins": []}`, want: "non-empty list"},
		{config: plain, key: netattach.ShareAnnotation, value: "team-*", want: "names of namespaces"},
		{config: plain, key: "k8s.v1.cni.cncf.io/resourceName", value: "example.org/nic", want: "device plugin"},
	} {
		errs := netattach.Validate(&networkDefinition("net", "lan", c.config, map[string]string{c.key: c.value}).Unstructured)
		if (len(errs) == 0) != (c.want == "") || len(errs) > 0 && !strings.Contains(errs[0].Error(), c.want) {
			t.Errorf("%+v: got errors %v", c, errs)
		}
	}
}
