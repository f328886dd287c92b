package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	endpointsutil "k8s.io/endpointslice/util"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/pooled"
)

const (
	// reconnectTarget and reconnectWait count from the moment when the replacement is ready.
	reconnectTarget = 10 * time.Second
	reconnectWait   = 45 * time.Second
)

const failoverDatabases = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: stateless}, spec: {selector: {matchLabels: {app: stateless}},
  template: {metadata: {labels: {app: stateless}}, spec: {containers: [` + pooled.Container + `], volumes: [{name: data, emptyDir: {}}]}}}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: stateful}, spec: {selector: {matchLabels: {app: stateful}},
  template: {metadata: {labels: {app: stateful}}, spec: {containers: [` + pooled.Container + `]}},
  volumeClaimTemplates: [{metadata: {name: data, annotations: {troupe.sh/failover-after: 1s}},
    spec: {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 512Mi}}}}]}}
`

// outage is what the client of one database sees. Its times count from the node's loss, and are 0 until they are known.
type outage struct {
	app, what    string
	client       *pooled.Client
	ready, wrote time.Duration
}

// untilWrite formats the time from a moment of the outage to the client's next write.
func (o *outage) untilWrite(from time.Duration) string {
	if o.wrote == 0 {
		return fmt.Sprintf("over %.0fs", (o.ready + reconnectWait - from).Seconds())
	}
	return fmt.Sprintf("%.1fs", max(o.wrote-from, 0).Seconds())
}

// failover measures how long a pooled client cannot write after PostgreSQL's node is lost, beside the previous release.
func failover(b *bench) {
	compareOutages(b, "a worker node's loss", "node")
	compareOutages(b, "the loss of the leader of three", "server", "server")
}

// compareOutages adds the figures for a cluster in which nodes with the given roles join the first server.
func compareOutages(b *bench, event string, roles ...string) {
	root, err := lab.Root()
	must.Succeed(b, err)
	ours := loseDatabaseNode(b, "", roles)
	previous := loseDatabaseNode(b, filepath.Join(root, "bin", "previous"), roles)
	const baseline = "the previous release "
	for i, o := range ours {
		b.add(figure{what: o.what + ": from " + event + " to a pooled client's write", ours: o.untilWrite(0), baseline: baseline + previous[i].untilWrite(0)})
		b.add(figure{
			what: "  from the replacement becoming ready", ours: o.untilWrite(o.ready), baseline: baseline + previous[i].untilWrite(previous[i].ready),
			limit: "≤ " + reconnectTarget.String(), missed: o.wrote == 0 || o.wrote-o.ready > reconnectTarget,
		})
	}
}

// loseDatabaseNode loses the leader if there are several servers, and otherwise the worker node.
func loseDatabaseNode(b *bench, programs string, roles []string) []*outage {
	c := lab.NewClusterWithoutConsul(b)
	for i := range len(roles) + 1 {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		h.Options.Programs = programs
		if i > 0 {
			c.Invite(h, roles[i-1])
		}
		h.Up()
		h.LoadImages("postgres", "busybox")
		c.Hosts = append(c.Hosts, h)
	}
	victim := c.Hosts[1]
	losesLeader := roles[0] == "server"
	if losesLeader {
		victim = c.Leader(victim)
	}
	survivors := slices.DeleteFunc(slices.Clone(c.Hosts), func(h *lab.Host) bool { return h == victim })
	server := survivors[0]
	for _, h := range survivors[1:] {
		server.Troupe("cordon", h.Name)
	}
	outages := deployDatabases(b, server)
	if losesLeader && c.Leader(server) != victim {
		b.Fatalf("%s stopped leading while the databases started; repeat the measurement on an idle machine", victim.Name)
	}
	c.Net.Cut(victim)
	lost := time.Now()
	pods := server.Client().CoreV1().Pods("default")
	lab.Promptly(b, 3*time.Minute, "the databases are replaced", func() (pending error) {
		for _, o := range outages {
			list, err := pods.List(context.Background(), metav1.ListOptions{LabelSelector: "app=" + o.app, FieldSelector: "spec.nodeName=" + server.Name})
			if err != nil { // during the election
				return err
			}
			if len(list.Items) == 0 || !endpointsutil.IsPodReady(&list.Items[0]) {
				pending = fmt.Errorf("%s has no ready replacement", o.app)
				continue
			}
			// A slow list would see it late. The pod's own time is rounded down, which can only lengthen the client's wait.
			since, _ := reconcile.ReadySince(&list.Items[0])
			o.ready = since.Sub(lost)
		}
		return pending
	})
	for _, o := range outages {
		lab.Eventually(b, 2*reconnectWait, "the client writes, or the wait ends", func() error {
			at, err := o.client.FirstWrite(lost)
			if err == nil {
				o.wrote = at.Sub(lost)
			} else if time.Since(lost) < o.ready+reconnectWait {
				return err
			}
			return nil
		})
	}
	return outages
}

// deployDatabases starts the databases on the other node, and their clients and the standby copy on server.
func deployDatabases(b *bench, server *lab.Host) []*outage {
	server.TroupeIn(fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {name: client}, spec: {nodeName: %s, terminationGracePeriodSeconds: 0,
  containers: [{name: c, image: "busybox:1.28", args: [sleep, "3600"]}]}}`, server.Name), "apply", "-f", "-")
	server.Troupe("wait", "--for=condition=Ready", "pod/client")
	inPod := server.InPod(types.UID(server.Troupe("get", "pod", "client", "-o", "jsonpath={.metadata.uid}")))
	server.Troupe("cordon", server.Name)
	server.TroupeIn("---\n"+failoverDatabases, "apply", "-f", "-")
	outages := []*outage{{app: "stateless", what: "stateless pod"}, {app: "stateful", what: "volume with automatic failover"}}
	for _, o := range outages {
		address := server.Troupe("create", "service", "clusterip", o.app, "--tcp=5432", "-o", "jsonpath={.spec.clusterIP}")
		o.client = pooled.Start(b, inPod, strings.TrimSpace(address)+":5432")
		lab.Eventually(b, waitTimeout, o.app+" accepts writes", func() error {
			_, err := o.client.FirstWrite(time.Time{})
			return err
		})
	}
	server.Troupe("uncordon", server.Name)
	server.Troupe("annotate", "pvc", "data-stateful-0", "troupe.sh/copy-schedule=@every 1m")
	lab.Eventually(b, 3*time.Minute, "the volume has a standby copy", func() error {
		var list struct{ Items []struct{ Copied time.Time } }
		must.Succeed(b, json.Unmarshal([]byte(server.Troupe("volume", "ls", "-o", "json")), &list))
		if len(list.Items) == 0 || list.Items[0].Copied.IsZero() {
			return fmt.Errorf("the volumes are %+v", list.Items)
		}
		return nil
	})
	return outages
}
