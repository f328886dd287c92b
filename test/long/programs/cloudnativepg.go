package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const postgresCluster = `
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: db}
spec:
  instances: 3
  imageName: cloudnative-pg-postgres:15
  smartShutdownTimeout: 0
  affinity: {podAntiAffinityType: required}
  postgresql:
    synchronous: {method: any, number: 1}
  bootstrap:
    initdb: {postInitApplicationSQL: ["create table commits (id text)", "grant all on commits to app"]}
  storage: {size: 2Gi}
`

// postgresClients runs a client on each node, so that one keeps using a primary that is cut off.
// Each records its acknowledged commits, and when a primary answered on which timeline.
const postgresClients = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: db-client}
spec:
  selector: {matchLabels: {app: db-client}}
  template:
    metadata: {labels: {app: db-client}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: out, hostPath: {path: %q}}]
      containers:
      - name: client
        image: cloudnative-pg-postgres:15
        env: [{name: URI, valueFrom: {secretKeyRef: {name: db-app, key: uri}}}]
        volumeMounts: [{name: out, mountPath: /out}]
        command:
        - bash
        - -c
        - |
          while sleep 0.5; do
            id=$HOSTNAME-$EPOCHREALTIME
            timeout 3 psql "$URI" -qAt -v ON_ERROR_STOP=1 >>/out/primaries \
              -c "select extract(epoch from now()), left(pg_walfile_name(pg_current_wal_lsn()), 8)" \
              -c "insert into commits values ('$id')" && echo "$id" >>/out/commits
          done
`

// database is a CloudNativePG cluster with its clients.
type database struct {
	site
	out string // the clients' directory
}

// cloudNativePG fails the primary ten times, and checks that no acknowledged commit is lost and
// that no two primaries accept connections at the same time.
func cloudNativePG(s site) {
	d := installDatabase(s)
	for round := range 10 {
		primary := d.primary()
		node := d.field("{.spec.nodeName}", "pod", primary)
		at := slices.IndexFunc(s.hosts, func(h *lab.Host) bool { return h.Name == node })
		victim := s.hosts[at].For(s.t)
		d.Host = s.hosts[(at+1)%len(s.hosts)].For(s.t)
		switch round % 3 {
		case 0:
			victim.Options.Switch.Cut(victim)
			d.awaitFailover(primary)
			victim.Options.Switch.Heal()
		case 1:
			victim.Unplug()
			d.awaitFailover(primary)
			victim.Up()
		case 2:
			d.Troupe("delete", "pod", primary, "--force", "--grace-period=0")
			d.awaitFailover(primary)
		}
		d.awaitHealthy()
		d.check(round)
	}
}

func installDatabase(s site) database {
	m := s.module("cloudnativepg", "github.com/cloudnative-pg/cloudnative-pg")
	release, err := os.ReadFile(m.file("releases/cnpg-" + strings.TrimPrefix(m.Version, "v") + ".yaml"))
	must.Succeed(s.t, err)
	s.TroupeIn(strings.ReplaceAll(string(release), "imagePullPolicy: Always", "imagePullPolicy: IfNotPresent"), "apply", "--server-side", "-f", "-")
	s.rolledOut("cnpg-system", "deployment/cnpg-controller-manager")
	s.eventually("the webhook accepts the Cluster", func() error {
		if _, stderr, code := s.TryTroupe(postgresCluster, "apply", "-f", "-"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	d := database{s, filepath.Join(s.Dir, "db-clients")}
	must.Succeed(s.t, os.Mkdir(d.out, 0o755))
	s.await("cluster/db", "{.status.instances}", "3")
	s.apply(fmt.Sprintf(postgresClients, d.out))
	d.awaitHealthy()
	return d
}

func (d database) primary() string { return d.field("{.status.currentPrimary}", "cluster", "db") }

func (d database) awaitFailover(from string) {
	client := d.Client().RESTClient()
	d.eventually("another instance is the primary", func() error {
		var cluster struct {
			Status struct{ CurrentPrimary string }
		}
		body, err := client.Get().RequestURI("/apis/postgresql.cnpg.io/v1/namespaces/default/clusters/db").Timeout(waitTimeout).DoRaw(context.Background())
		if err = cmp.Or(err, json.Unmarshal(body, &cluster)); err == nil && cluster.Status.CurrentPrimary == from {
			err = fmt.Errorf("the primary is still %s", from)
		}
		return err
	})
	d.awaitCommits()
}

func (d database) awaitHealthy() {
	d.await("cluster/db", "{.status.readyInstances}", "3")
	d.await("cluster/db", "{.status.phase}", "Cluster in healthy state")
	d.awaitCommits()
}

func (d database) awaitCommits() {
	want := len(d.recorded("commits")) + 10
	d.eventually("clients commit", func() error {
		if got := len(d.recorded("commits")); got < want {
			return fmt.Errorf("%d of %d commits", got, want)
		}
		return nil
	})
}

func (d database) recorded(file string) []string {
	text, _ := os.ReadFile(filepath.Join(d.out, file)) // it is missing before the first record
	return strings.Fields(string(text))
}

func (d database) check(round int) {
	acknowledged := sets.New(d.recorded("commits")...)
	stored := strings.Fields(d.Troupe("exec", d.primary(), "-c", "postgres", "--", "psql", "-At", "app", "-c", "select id from commits"))
	if lost := acknowledged.Difference(sets.New(stored...)); len(lost) > 0 {
		d.t.Fatalf("fault %d lost acknowledged commits: %v", round+1, sets.List(lost))
	}
	newest := ""
	for _, record := range slices.Sorted(slices.Values(d.recorded("primaries"))) {
		at, timeline, _ := strings.Cut(record, "|")
		if timeline < newest {
			d.t.Fatalf("fault %d: at %s a primary on timeline %s answered, after one on timeline %s", round+1, at, timeline, newest)
		}
		newest = timeline
	}
	d.t.Logf("fault %d: all %d acknowledged commits are stored; timeline %s", round+1, len(acknowledged), newest)
}
