package manifestcheck_test

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/klog/v2"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/manifestcheck"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/deploy"
)

func TestMain(m *testing.M) {
	klog.SetSlogLogger(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}

const defaultServices = "10.96.0.0/16"

// check checks YAML documents against a cluster with a Service range.
func check(t *testing.T, services string, documents []string) *checkreport.Report {
	t.Helper()
	return checkWith(t, services, checkreport.Request{}, documents)
}

// checkWith is check with the options in request. A comment "# pool: RANGE" sets the address pool.
func checkWith(t *testing.T, services string, request checkreport.Request, documents []string) *checkreport.Report {
	t.Helper()
	for _, d := range documents {
		object, err := yaml.YAMLToJSON([]byte(d))
		if err != nil {
			t.Fatalf("%v:\n%s", err, d)
		}
		request.Documents = append(request.Documents, checkreport.Document{Source: "test.yaml", Object: object})
	}
	s := &settings.Settings{Config: *config.Default(), Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: api.ServiceRange{Prefix: netip.MustParsePrefix(services)}}
	s.Name, s.AddressPool = "check", strings.Join(expected(strings.Join(documents, "\n"), "pool"), ",")
	report, err := manifestcheck.Run(t.Context(), s, slog.New(slog.DiscardHandler), request)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func split(text string) []string { return strings.Split(text, "\n---\n") }

// expectation is a comment in testdata. It holds a part of the one error, warning or note that it stands for.
var expectation = regexp.MustCompile(`(?m)^# (rejected|warning|note|skipped|pool)(?:: (.*))?$`)

func expected(text, kind string) (parts []string) {
	for _, m := range expectation.FindAllStringSubmatch(text, -1) {
		if m[1] == kind {
			parts = append(parts, m[2])
		}
	}
	return parts
}

func matches(messages, parts []string) bool {
	return slices.EqualFunc(messages, parts, strings.Contains)
}

var (
	uid        = regexp.MustCompile(`[0-9a-f-]{36}`)
	ignoreUIDs = cmp.Comparer(func(a, b string) bool { return uid.ReplaceAllString(a, "") == uid.ReplaceAllString(b, "") })
)

// TestFindings checks each file in testdata against its comments, and again in reverse order.
// TestCheckAgreesWithACluster in test/e2e/manual applies the same files to a real cluster.
func TestFindings(t *testing.T) {
	files, err := filepath.Glob("testdata/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			documents := split(string(text))
			if strings.Contains(file, "with-k3s-manifest") {
				documents = append(documents, split(deploy.Manifests()["k3s"])...)
			}
			report := check(t, defaultServices, documents)
			for i, item := range report.Items {
				errors, warnings := expected(documents[i], "rejected"), expected(documents[i], "warning")
				result := checkreport.Accepted
				switch {
				case len(expected(documents[i], "skipped")) > 0:
					result = checkreport.Skipped
				case len(errors) > 0:
					result = checkreport.Rejected
				case len(warnings) > 0:
					result = checkreport.Warned
				}
				if item.Result != result || !matches(item.Errors, errors) || !matches(item.Warnings, warnings) {
					t.Errorf("%s %s is %s with %q and %q, want %s with %q and %q", item.Kind, item.Name, item.Result, item.Errors, item.Warnings, result, errors, warnings)
				}
			}
			if notes := expected(string(text), "note"); !matches(report.Notes, notes) {
				t.Errorf("the notes are %q, want %q", report.Notes, notes)
			}
			slices.Reverse(documents)
			reversed := check(t, defaultServices, documents)
			slices.Reverse(reversed.Items)
			if d := cmp.Diff(report, reversed, ignoreUIDs); d != "" {
				t.Errorf("the order of the input matters:\n%s", d)
			}
		})
	}
}

func TestTheServiceRangeCanBeKept(t *testing.T) {
	report := check(t, "10.43.0.0/16", []string{`{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: 10.43.7.7, ports: [{port: 5432}]}}`})
	if item := report.Items[0]; item.Result != checkreport.Accepted || item.Namespace != "default" {
		t.Errorf("want an accepted item in the default namespace: %+v", item)
	}
}

func TestARepeatedObjectIsReported(t *testing.T) {
	const settings = `{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {mode: %s}}`
	report := check(t, defaultServices, []string{fmt.Sprintf(settings, "a"), fmt.Sprintf(settings, "b")})
	if report.Items[0].Result != checkreport.Accepted || !matches(report.Items[1].Warnings, []string{"also defined in test.yaml"}) {
		t.Errorf("want a warning about the repeated object: %+v", report.Items)
	}
}

// The webhooks name a closed port on loopback, so a call would reject the Widget or the Ingress.
func TestNoWebhookIsCalled(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	report := check(t, defaultServices, split(fmt.Sprintf(`
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: all}
webhooks:
- name: all.example.org
  clientConfig: {url: "https://%[1]s"}
  rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*"]}]
  sideEffects: None
  admissionReviewVersions: [v1]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {url: "https://%[1]s"}}}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
---
{apiVersion: example.org/v2, kind: Widget, metadata: {name: w}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: last}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}`, l.Addr())))
	if report.Count(checkreport.Accepted) != 4 || !matches(report.Notes, []string{"not enforced on the others: ValidatingWebhookConfiguration"}) {
		t.Errorf("want 4 accepted items and a note about the webhook: %+v", report)
	}
}

// A namespace is limited to 250,000 pod matches. 100 Service ports times 2501 pods are just above that.
func TestNetworkLimitsApply(t *testing.T) {
	var ports []string
	for i := range 100 {
		ports = append(ports, fmt.Sprintf("{name: p%d, port: %[1]d}", i+1))
	}
	report := check(t, defaultServices, []string{
		`{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [` + strings.Join(ports, ",") + `]}}`,
		`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2501, selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: web}]}}}}`,
	})
	if got := report.Items[1].Errors; !matches(got, []string{"pod matches"}) {
		t.Errorf("the Deployment's errors are %q, want the limit on pod matches", got)
	}
}

// Only an add-on's kind passes: no CRD could make the other objects valid. k3s itself served HelmCharts, so they keep a warning.
func TestSkipUnknownPassesOnlyTheKindsOfAddons(t *testing.T) {
	cases := []struct {
		apiVersion, kind, addon string
		want                    checkreport.Result
	}{
		{"source.toolkit.fluxcd.io/v1", "GitRepository", "fluxcd.io", checkreport.Skipped},
		{"gateway.networking.k8s.io/v1", "HTTPRoute", "gateway.networking.k8s.io", checkreport.Skipped},
		{"helm.cattle.io/v1", "HelmChart", "helm.cattle.io", checkreport.Warned},
		{"app/v1", "Deployment", "", checkreport.Rejected},
		{"networking.k8s.io/v1", "Ingres", "", checkreport.Rejected},
		{"networking.k8s.io/v1beta1", "Ingress", "", checkreport.Rejected},
	}
	var documents []string
	for _, c := range cases {
		documents = append(documents, fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: a}}", c.apiVersion, c.kind))
	}
	strict, lenient := check(t, defaultServices, documents), checkWith(t, defaultServices, checkreport.Request{SkipUnknown: true}, documents)
	for i, c := range cases {
		if got := strict.Items[i]; got.Result != checkreport.Rejected || got.Addon != c.addon {
			t.Errorf("without the flag: got %+v, want it rejected with the add-on %q", got, c.addon)
		}
		if got := lenient.Items[i]; got.Result != c.want {
			t.Errorf("with the flag: got %+v, want it %s", got, c.want)
		}
	}
}

// A client-side apply copies the object into an annotation, and annotations are limited to 256 KiB.
func TestALargeObjectNeedsServerSideApply(t *testing.T) {
	large := []string{"{apiVersion: v1, kind: ConfigMap, metadata: {name: large}, data: {a: " + strings.Repeat("x", 300<<10) + "}}"}
	if got := check(t, defaultServices, large).Items[0].Errors; !matches(got, []string{"--server-side"}) {
		t.Errorf("the errors are %q, want the advice to use --server-side", got)
	}
	if got := checkWith(t, defaultServices, checkreport.Request{ServerSide: true}, large).Items[0]; got.Result != checkreport.Accepted {
		t.Errorf("with --server-side: got %+v, want it accepted", got)
	}
}

// Without a pool, a LoadBalancer Service and the ingress compete for the nodes' ports. With one, each needs an address.
func TestALoadBalancerCompetesWithTheIngress(t *testing.T) {
	const input = `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
# pool: `
	for pool, want := range map[string]struct{ warnings, notes []string }{
		"":                    {warnings: []string{"also needs port 80/TCP"}},
		"192.0.2.1-192.0.2.1": {[]string{"no floating address"}, []string{"the ingress has no floating address"}},
		"192.0.2.1-192.0.2.3": {},
	} {
		if report := check(t, defaultServices, split(input+pool)); !matches(report.Items[0].Warnings, want.warnings) || !matches(report.Notes, want.notes) {
			t.Errorf("pool %q: got %+v, want %q", pool, report, want)
		}
	}
}

// Without the first three objects, each of the others would get a warning about a missing class or controller.
func TestSkipUnknownAssumesTheChartsOfFluxAndArgoCD(t *testing.T) {
	report := checkWith(t, defaultServices, checkreport.Request{SkipUnknown: true}, []string{
		`{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: a}, spec: {source: {chart: traefik}}}`,
		`{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: b}, spec: {sources: [{chart: longhorn, helm: {values: "csi: {kubeletRootDir: /var/lib/kubelet}"}}, {ref: values}]}}`,
		`{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: c}, spec: {chart: {spec: {chart: ingress-nginx}}, values: {controller: {ingressClassResource: {name: lan}}}}}`,
		`{apiVersion: traefik.io/v1alpha1, kind: IngressRoute, metadata: {name: web}}`,
		`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {ingress: [{from: [{namespaceSelector: {matchLabels: {name: traefik}}}]}]}}`,
		`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {ingressClassName: lan, defaultBackend: {service: {name: web, port: {number: 80}}}}}`,
		`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: longhorn, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`,
	})
	if report.Count(checkreport.Skipped) != 4 || report.Count(checkreport.Accepted) != 3 || !matches(report.Notes, []string{"installs ingress-nginx, longhorn, traefik", "1Gi of the class longhorn"}) {
		t.Errorf("want the custom resources skipped, the others accepted, and a note about the charts: %+v", report)
	}
}
