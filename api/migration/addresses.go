package migration

import (
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// This file finds k3s' default addresses and ports. Most are in an application's own settings, such as its list of
// trusted proxies, so all text is searched.

const k3sAPIPort = 6443

var (
	k3sPods     = netip.MustParsePrefix("10.42.0.0/16")
	k3sServices = netip.MustParsePrefix("10.43.0.0/16")

	ipv4Address = regexp.MustCompile(`\b\d+(\.\d+){3,}\b`) // a longer match, such as an OID, is then not a valid address
	commentLine = regexp.MustCompile(`(?m)^\s*#.*$`)
	traefikHost = regexp.MustCompile(`(^|[^\w.-])traefik\.kube-system\b`)
)

// textField is a string in an object.
type textField struct{ path, text string }

// addressWarnings reports the first use of each of k3s' ranges, and of the name of its Traefik Service.
func addressWarnings(c Cluster, own api.Ranges, o api.Object) (found []string) {
	fields := settingsIn(o)
	for _, r := range []struct {
		name, flag string
		k3s, own   netip.Prefix
	}{{"pod", "--pod-cidr", k3sPods, own.Pods}, {"Service", "--service-cidr", k3sServices, own.Services}} {
		path, address := findAddress(fields, r.k3s)
		// An object that also has an address of the cluster's range was written for both.
		if _, ownAddress := findAddress(fields, r.own); address.IsValid() && !ownAddress.IsValid() {
			found = append(found, fmt.Sprintf("%s: %s is in k3s' %s range, but the cluster's is %s: change the address, or create the cluster with %s %s", path, address, r.name, r.own, r.flag, r.k3s))
		}
	}
	i := slices.IndexFunc(fields, func(f textField) bool { return traefikHost.MatchString(f.text) })
	if i >= 0 && c.Get(api.Key{Resource: "services", Namespace: metav1.NamespaceSystem, Name: traefik}) == nil {
		found = append(found, fmt.Sprintf("%s: the name traefik.kube-system does not resolve: use %s.kube-system for the built-in ingress", fields[i].path, builtInIngress))
	}
	return found
}

func findAddress(fields []textField, in netip.Prefix) (path string, address netip.Addr) {
	for _, f := range fields {
		for _, text := range ipv4Address.FindAllString(f.text, -1) {
			if a, err := netip.ParseAddr(text); err == nil && in.Contains(a) {
				return f.path, a
			}
		}
	}
	return "", netip.Addr{}
}

// settingsIn returns the strings that a user has set in an object that can hold addresses, without comment lines.
func settingsIn(o api.Object) (fields []textField) {
	switch o.(type) {
	case *api.Custom, *corev1.ConfigMap, *corev1.Service, *networkingv1.Ingress, *networkingv1.NetworkPolicy:
	default:
		if spec, _ := api.PodSpecOf(o); spec == nil {
			return nil
		}
	}
	var visit func(*field.Path, any)
	visit = func(path *field.Path, value any) {
		switch value := value.(type) {
		case string:
			fields = append(fields, textField{path.String(), commentLine.ReplaceAllString(value, "")})
		case []any:
			for i, item := range value {
				visit(path.Index(i), item)
			}
		case map[string]any:
			for _, key := range slices.Sorted(maps.Keys(value)) {
				switch {
				case slices.Contains([]string{"status", "clusterIP", "clusterIPs", "image", "labels", corev1.LastAppliedConfigAnnotation}, key):
				case strings.ContainsAny(key, "./"):
					visit(path.Key(key), value[key])
				default:
					visit(path.Child(key), value[key])
				}
			}
		}
	}
	content, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(o) // every stored object converts
	visit(nil, content)
	return fields
}

// apiPortWarnings reports a policy that allows egress to k3s' API port, but not to the cluster's. Policies see the
// server's port, not that of the Service "kubernetes".
func apiPortWarnings(policy *networkingv1.NetworkPolicy, apiPort int32) (found []string) {
	for i, rule := range policy.Spec.Egress {
		for j, p := range rule.Ports {
			switch {
			case p.Port == nil || ptr.Deref(p.Protocol, corev1.ProtocolTCP) != corev1.ProtocolTCP:
			case p.Port.IntVal <= apiPort && apiPort <= ptr.Deref(p.EndPort, p.Port.IntVal):
				return nil
			case p.Port.IntVal == k3sAPIPort:
				found = append(found, fmt.Sprintf("spec.egress[%d].ports[%d]: %d is k3s' API port, so this rule does not let the pods reach the API on another node: "+
					"allow port %d, or create the cluster with --port %[3]d", i, j, k3sAPIPort, apiPort))
			}
		}
	}
	return found
}
