//go:build integration && long

package manual_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// k3sGuide runs single blocks of docs/start/k3s.md on a new node.
type k3sGuide struct {
	shell
	t       *testing.T
	root    string
	steps   []e2e.Step
	kubectl string // the command, with the node's kubeconfig
}

func newK3sGuide(t *testing.T) k3sGuide {
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/start/k3s.md"))
	if err != nil {
		t.Fatal(err)
	}
	h := e2e.StartWith(t, lab.Options{Name: "node-1"})
	return k3sGuide{
		shell: shell{host: h, dir: t.TempDir(), variables: filepath.Join(t.TempDir(), "variables")},
		t:     t, root: root,
		steps:   e2e.Steps(strings.ReplaceAll(string(page), "<!-- not tested:", "<!--")),
		kubectl: fmt.Sprintf("%q --kubeconfig %q --cache-dir %q", lab.Kubectl(t), e2e.Kubeconfig(t, h), t.TempDir()),
	}
}

// block returns the guide's first block of commands that contains text.
func (g k3sGuide) block(text string) string {
	g.t.Helper()
	i := slices.IndexFunc(g.steps, func(s e2e.Step) bool { return strings.Contains(s.Commands, text) })
	if i < 0 {
		g.t.Fatalf("the guide has no command with %q", text)
	}
	return g.steps[i].Commands
}

// try runs commands. "k3s kubectl" becomes plain kubectl.
func (g k3sGuide) try(commands string) (string, error) {
	return g.run(g.t.Context(), "PATH='"+g.root+"/bin':$PATH\n"+strings.ReplaceAll(commands, "k3s kubectl", g.kubectl))
}

func (g k3sGuide) must(commands string) string {
	g.t.Helper()
	out, err := g.try(commands)
	if err != nil {
		g.t.Fatalf("%s\n%v: %s", commands, err, out)
	}
	return out
}

// TestK3sExportKeepsOnlyTheUsersObjects runs the guide's export and its filter, with a Troupe node as the old cluster.
// The node first has none of Traefik's kinds, and then only Middleware. The test exports the namespace "default",
// because the API's own Service has no selector either, and must not be copied.
func TestK3sExportKeepsOnlyTheUsersObjects(t *testing.T) {
	t.Parallel()
	g := newK3sGuide(t)
	g.host.TroupeIn(`# The cluster generates the EndpointSlices of web and nas.
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: nas}, spec: {ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Endpoints, metadata: {name: nas}, subsets: [{addresses: [{ip: 192.0.2.20}], ports: [{port: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: printer}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: printer, labels: {kubernetes.io/service-name: printer}},
  addressType: IPv4, endpoints: [{addresses: [192.0.2.21]}], ports: [{port: 80}]}`, "apply", "-n", "default", "-f", "-")
	lab.Eventually(t, e2e.Timeout, "the generated objects exist", func() error {
		names := g.host.Troupe("get", "endpointslices,serviceaccounts", "-n", "default", "-o", "name")
		for _, want := range []string{"k8s.io/kubernetes", "k8s.io/web", "k8s.io/nas", "serviceaccount/default"} {
			if !strings.Contains(names, want) {
				return fmt.Errorf("no %s in:\n%s", want, names)
			}
		}
		return nil
	})
	expectExported := func(want string) {
		t.Helper()
		g.must(strings.ReplaceAll(g.block(">export.json")+g.block(">shop.json"), "shop", "default"))
		if got := g.must(`jq -j '[.items[] | .kind + "/" + (.metadata | .labels["kubernetes.io/service-name"] // .name)] | join(" ")' default.json`); got != want {
			t.Errorf("exported %s\nwant %s", got, want)
		}
	}
	const standard = "Service/nas Service/printer Service/web EndpointSlice/nas EndpointSlice/printer ServiceAccount/default"
	expectExported(standard)

	g.must(`troupe manifest k3s | troupe apply -f -
troupe wait crd/middlewares.traefik.io --for condition=Established`)
	g.host.TroupeIn("apiVersion: traefik.io/v1alpha1\nkind: Middleware\nmetadata: {name: public}\nspec: {addPrefix: {prefix: /public}}", "apply", "-n", "default", "-f", "-")
	expectExported(standard + " Middleware/public")
}

// TestK3sStopKeepsTheVolumesOfStatefulSets runs the guide's commands that stop the application, with a Troupe node as
// the old cluster. Plain scaling would delete the PVCs of both StatefulSets. The pods match no node, so need no image.
func TestK3sStopKeepsTheVolumesOfStatefulSets(t *testing.T) {
	t.Parallel()
	g := newK3sGuide(t)
	g.must("troupe create namespace shop")
	for _, name := range []string{"db", "queue"} {
		g.host.TroupeIn(fmt.Sprintf(`apiVersion: apps/v1
kind: StatefulSet
metadata: {name: %[1]s}
spec:
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec: {nodeSelector: {absent: label}, containers: [{name: main, image: busybox}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}`, name), "apply", "-n", "shop", "-f", "-")
		e2e.WaitOutput(t, g.host, name+"-0", "get", "pods", "-n", "shop")
	}

	g.must(g.block("--replicas=0"))
	g.must("troupe wait -n shop --for=delete pod/db-0 pod/queue-0 --timeout=2m")
	// A PVC that is about to be deleted has its pod as owner.
	got := g.must("troupe get -n shop pvc -o 'jsonpath={.items[*].metadata.name}{..ownerReferences}'")
	if want := "data-db-0 data-queue-0"; got != want {
		t.Errorf("the PVCs and their owners are %q, want %q", got, want)
	}
}

// TestK3sImportRecoversFromAnOversizedRequest follows the guide's advice for a PVC that is larger than the node's disk.
func TestK3sImportRecoversFromAnOversizedRequest(t *testing.T) {
	t.Parallel()
	g := newK3sGuide(t)
	g.must(`troupe manifest local-path | troupe apply -f -
mkdir old
echo orders >old/table
echo data old node-1 >volumes.txt
jq -n '{apiVersion: "v1", kind: "List", items: [{apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: {name: "data"},
  spec: {storageClassName: "local-path", accessModes: ["ReadWriteOnce"], resources: {requests: {storage: "15Ti"}}}}]}' >shop.json`)
	importVolumes := g.block("volume import")
	if out, err := g.try(importVolumes); err == nil || !strings.Contains(out, "space") {
		t.Fatalf("want the import to fail for lack of space, got %v: %s", err, out)
	}

	g.must("troupe delete pvc data\nsed -i s/15Ti/32Mi/ shop.json\n" + importVolumes)
	g.must("troupe volume export data copy\ncmp old/table copy/table")
}

// TestK3sMoveKeepsLimitsAndQuotas exports a namespace from one node and applies it on another. The first pod there needs
// the LimitRange's default. The quota is newer than the Secret and already exceeded, which must not keep the Secret out.
// The pod matches no node, so needs no image.
func TestK3sMoveKeepsLimitsAndQuotas(t *testing.T) {
	t.Parallel()
	source, target := newK3sGuide(t), newK3sGuide(t)
	target.dir = source.dir
	source.must("troupe create namespace shop")
	source.host.TroupeIn(`apiVersion: v1
kind: LimitRange
metadata: {name: defaults}
spec: {limits: [{type: Container, default: {cpu: 100m, memory: 64Mi}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {nodeSelector: {absent: label}, containers: [{name: main, image: busybox}]}`, "apply", "-n", "shop", "-f", "-")
	source.must(`troupe autoscale -n shop deployment web --max 3
troupe create -n shop pdb web --selector app=web --max-unavailable 1
troupe create -n shop secret generic password
troupe create -n shop quota team --hard secrets=0`)
	source.must(source.block(">export.json") + source.block(">shop.json"))

	target.must(`troupe create namespace shop
troupe apply -f shop.json
troupe get -n shop hpa/web pdb/web secret/password quota/team`)
	e2e.WaitOutput(t, target.host, "web-", "get", "pods", "-n", "shop")
	if got := target.must("troupe get -n shop pods -o 'jsonpath={.items[0].spec..limits.memory}'"); got != "64Mi" {
		t.Errorf("the pod's memory limit is %q, want the default of 64Mi", got)
	}
}
