package manifestcheck_test

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/checkreport"
)

func release(spec string) string {
	return `{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: a, namespace: apps}, spec: {` + spec + `}}`
}

func application(spec string) string {
	return `{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: a}, spec: {` + spec + `}}`
}

func egressPolicy(rules string) string {
	return `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a, namespace: default}, spec: {egress: [` + rules + `]}}`
}

func ciliumPolicy(kind, content string) string {
	return `{apiVersion: cilium.io/v2, kind: ` + kind + `, metadata: {name: a}, ` + content + `}`
}

// In each case, the first document must get the one warning, or none. A note is expected besides that about stand-ins.
func TestAddonsInARepository(t *testing.T) {
	const (
		longhorn   = `chart: {spec: {chart: longhorn}}, `
		setDir     = "csi.kubeletRootDir=/var/lib/kubelet"
		goodValues = `{csi: {kubeletRootDir: /var/lib/kubelet}}`
		fromMap    = `valuesFrom: [{kind: ConfigMap, name: v}]`
		toDNSPods  = `{toEndpoints: [{matchLabels: {"k8s:k8s-app": kube-dns}}]}`
		dnsRule    = `{to: [{podSelector: {matchLabels: {k8s-app: kube-dns}}, namespaceSelector: {}}]}`
	)
	policy := egressPolicy(dnsRule)
	cilium := release(`chart: {spec: {chart: cilium}}`)
	configMap := func(namespace, values string) string {
		return fmt.Sprintf(`{apiVersion: v1, kind: ConfigMap, metadata: {name: v, namespace: %q}, data: {values.yaml: %q}}`, namespace, values)
	}
	secret := `{apiVersion: v1, kind: Secret, metadata: {name: v}, data: {dir: ` + base64.StdEncoding.EncodeToString([]byte("/var/lib/kubelet")) + `}}`
	oci := `{apiVersion: source.toolkit.fluxcd.io/v1, kind: OCIRepository, metadata: {name: %s}, spec: {url: "oci://registry.example.org/charts/%s"}}`
	withBlock := egressPolicy(`{to: [{ipBlock: {cidr: 10.96.0.10/32}}]}, ` + dnsRule)
	allowDNS := ciliumPolicy("CiliumClusterwideNetworkPolicy", `spec: {endpointSelector: {}, egress: [{toEntities: [host], toPorts: [{ports: [{port: "53"}]}]}]}`)
	for name, c := range map[string]struct {
		documents     []string
		warning, note string
	}{
		"Longhorn without values":         {documents: []string{release(longhorn)}, warning: setDir},
		"Longhorn with the value":         {documents: []string{release(longhorn + `values: ` + goodValues)}},
		"Longhorn with another directory": {documents: []string{release(longhorn + `values: {csi: {kubeletRootDir: /var/lib/rancher/k3s/agent/kubelet}}`)}, warning: "not the agent's kubeletDir"},
		"Longhorn with a variable":        {documents: []string{release(longhorn + `values: {csi: {kubeletRootDir: "${DIR}"}}`)}, note: "cannot read ${DIR}"},
		"values in a ConfigMap":           {documents: []string{release(longhorn + fromMap + `, values: {csi: {attacherReplicaCount: 1}}`), configMap("", goodValues)}},
		"a ConfigMap without the value":   {documents: []string{release(longhorn + fromMap), configMap("apps", "a: b")}, warning: setDir},
		"another namespace's ConfigMap":   {documents: []string{release(longhorn + fromMap), configMap("default", goodValues)}, note: "cannot read the ConfigMap v"},
		"invalid values":                  {documents: []string{release(longhorn + fromMap), configMap("", "[")}, note: "cannot read the ConfigMap v"},
		"one value in a Secret":           {documents: []string{release(longhorn + `valuesFrom: [{kind: Secret, name: v, valuesKey: dir, targetPath: csi.kubeletRootDir}]`), secret}},
		"Argo CD without values":          {documents: []string{application(`source: {chart: longhorn, helm: null}`)}, warning: setDir},
		"Argo CD's values":                {documents: []string{application(`source: {chart: longhorn, helm: {values: "` + goodValues + `"}}`)}},
		"Argo CD's valuesObject":          {documents: []string{application(`sources: [{ref: v}, {chart: longhorn, helm: {valuesObject: ` + goodValues + `}}]`)}},
		"Argo CD's parameters":            {documents: []string{application(`source: {chart: longhorn, helm: {parameters: [{name: csi.kubeletRootDir, value: /var/lib/kubelet/}]}}`)}},
		"Argo CD's valueFiles":            {documents: []string{application(`sources: [{chart: longhorn, helm: {valueFiles: [$v/a.yaml]}}]`)}, note: "cannot read $v/a.yaml"},

		"CoreDNS":                        {documents: []string{release(`chartRef: {kind: OCIRepository, name: coredns}`)}, warning: "dns.records"},
		"CoreDNS as an ordinary server":  {documents: []string{application(`source: {chart: coredns, helm: {parameters: [{name: isClusterService, value: "false"}]}}`)}},
		"a source with another name":     {documents: []string{release(`chartRef: {kind: OCIRepository, name: mirror}`), fmt.Sprintf(oci, "mirror", "spegel")}, warning: "remove Spegel"},
		"a source of another chart":      {documents: []string{release(`chartRef: {kind: OCIRepository, name: coredns}`), fmt.Sprintf(oci, "coredns", "app-template")}},
		"Argo CD's OCI source":           {documents: []string{application(`source: {repoURL: "oci://registry.example.org/charts/spegel", path: .}`)}, warning: "remove Spegel"},
		"a chart in a Git repository":    {documents: []string{release(`chart: {spec: {chart: ./charts/system-upgrade-controller}}`)}, warning: "troupe upgrade"},
		"the add-on's Git repository":    {documents: []string{release(`chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: longhorn}}}`)}, warning: setDir},
		"Argo CD's Git source":           {documents: []string{application(`source: {repoURL: "https://git.example.org/longhorn.git", path: chart}`)}, warning: setDir},
		"a Git collection of charts":     {documents: []string{application(`source: {repoURL: "https://git.example.org/charts.git", path: charts/longhorn}`)}, warning: setDir},
		"the user's own Git repository":  {documents: []string{application(`source: {repoURL: "https://git.example.org/home.git", path: apps/longhorn}`)}},
		"an image in a general chart":    {documents: []string{release(`chart: {spec: {chart: app-template}}, values: {containers: {a: {image: {repository: rancher/system-upgrade-controller}}}}`)}, warning: "troupe upgrade"},
		"a release with malformed parts": {documents: []string{release(`chart: 1, chartRef: [], valuesFrom: [1, {}], values: text`)}},
		"a kind of Talos":                {documents: []string{`{apiVersion: talos.dev/v1alpha1, kind: ServiceAccount, metadata: {name: a}}`}, warning: "only Talos"},

		"built-in enforcement":    {documents: []string{policy}, note: "always allows DNS"},
		"Cilium's enforcement":    {documents: []string{policy, cilium}, warning: "spec.egress[0]: cluster DNS runs on each node"},
		"an ipBlock under Calico": {documents: []string{withBlock, release(`chart: {spec: {chart: tigera-operator}}`)}},
		"an ipBlock under Cilium": {documents: []string{withBlock, cilium}, warning: "toEntities: [host]"},
		"DNS for all pods":        {documents: []string{policy, allowDNS}},
		"DNS for all pods, but without the proxy": {
			documents: []string{ciliumPolicy("CiliumNetworkPolicy", `spec: {egress: [{toServices: [{k8sService: {serviceName: kube-dns}}], toPorts: [{rules: {dns: [{matchPattern: "*"}]}}]}]}`), allowDNS},
			warning:   "toEntities: [host] and the same rules.dns",
		},
		"port 53 in all namespaces":         {documents: []string{egressPolicy(`{to: [{namespaceSelector: {}}], ports: [{port: 53, protocol: UDP}]}`), cilium}, warning: "toEntities: [host]"},
		"another port in all namespaces":    {documents: []string{egressPolicy(`{to: [{namespaceSelector: {}}], ports: [{port: 80}]}`), cilium}},
		"port 53 in the policy's namespace": {documents: []string{egressPolicy(`{to: [{podSelector: {}}], ports: [{port: 53}]}`), cilium}},
		"a policy in values": {
			documents: []string{release(`values: {policies: {a: {egress: [` + dnsRule + `]}}}`), application(`source: {chart: tigera-operator}`)},
			warning:   "allow port 53 to the ipBlock 10.96.0.10/32",
		},
		"a policy of Cilium": {documents: []string{ciliumPolicy("CiliumNetworkPolicy", `spec: {egress: [`+toDNSPods+`]}`)}, warning: "toEntities: [host]"},
		"all of kube-system": {
			documents: []string{ciliumPolicy("CiliumClusterwideNetworkPolicy", `specs: [{egress: [{toEndpoints: [{matchLabels: {io.kubernetes.pod.namespace: kube-system}}], toPorts: [{ports: [{port: "53"}]}]}]}]`)},
			warning:   "specs[0].egress[0]",
		},
		"a corrected policy":           {documents: []string{ciliumPolicy("CiliumNetworkPolicy", `spec: {egress: [`+toDNSPods+`, {toEntities: [host], toPorts: [{ports: [{port: "53"}]}]}]}`)}},
		"another port of the host":     {documents: []string{ciliumPolicy("CiliumNetworkPolicy", `spec: {egress: [`+toDNSPods+`, {toEntities: [host], toPorts: [{ports: [{port: "80"}]}]}]}`)}, warning: "toEntities"},
		"a policy for the pods of DNS": {documents: []string{ciliumPolicy("CiliumNetworkPolicy", `spec: {endpointSelector: {matchLabels: {k8s-app: kube-dns}}}`)}, warning: "applies to nothing"},
	} {
		t.Run(name, func(t *testing.T) {
			report := checkWith(t, defaultServices, checkreport.Request{SkipUnknown: true}, c.documents)
			got := report.Items[0]
			if warned := got.Result == checkreport.Warned; warned != (c.warning != "") || !matches(got.Warnings, oneOrNone(c.warning)) {
				t.Errorf("the object is %s with %q, want the warning %q", got.Result, got.Warnings, c.warning)
			}
			notes := slices.DeleteFunc(report.Notes, func(n string) bool {
				return strings.HasPrefix(n, "the check assumes") || strings.HasPrefix(n, "create these namespaces")
			})
			if !matches(notes, oneOrNone(c.note)) {
				t.Errorf("the notes are %q, want %q", notes, c.note)
			}
		})
	}
}

func oneOrNone(text string) []string {
	if text == "" {
		return nil
	}
	return []string{text}
}

func TestARejectedReleaseStillGetsItsAdvice(t *testing.T) {
	got := check(t, defaultServices, []string{release(`chart: {spec: {chart: spegel}}`)}).Items[0]
	if got.Result != checkreport.Rejected || !matches(got.Warnings, []string{"remove Spegel"}) {
		t.Errorf("got %+v, want it rejected for its missing CRD, and a warning", got)
	}
}

func TestCiliumNeedsSettingsOfTheAgents(t *testing.T) {
	cilium := release(`chart: {spec: {chart: cilium}}, values: {k8sServiceHost: 127.0.0.1, k8sServicePort: 6444}`)
	got := checkWith(t, defaultServices, checkreport.Request{SkipUnknown: true}, []string{cilium}).Items[0].Warnings
	if want := []string{"--loopback-api-port=6444", "replaces the built-in pod network"}; !matches(slices.Sorted(slices.Values(got)), want) {
		t.Errorf("the warnings are %q, want %q", got, want)
	}
}
