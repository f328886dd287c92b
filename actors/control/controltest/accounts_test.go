package controltest_test

import (
	"maps"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/accounts"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

func TestEachNamespaceHasItsAccountAndTheCertificate(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Advance(time.Second) // creates the system namespaces
		ca := "first"
		start := func() reconcile.Follower {
			d := accounts.New(w.Journal.Hub(), func() []byte { return []byte(ca) })(nil).(reconcile.Follower)
			d.Reset()
			return d
		}
		does := func(d reconcile.Follower, want map[command.Op]int) {
			t.Helper()
			got := map[command.Op]int{}
			changes := d.Decide(time.Time{}).Changes
			for _, c := range changes {
				got[c.Op]++
			}
			if !maps.Equal(got, want) {
				t.Errorf("it writes %v, wanted %v", got, want)
			}
			w.Commit(changes...)
		}
		namespaces := len(w.Journal.Hub().List("namespaces", ""))
		d := start()
		does(d, map[command.Op]int{command.Create: 2 * namespaces})
		does(d, map[command.Op]int{})
		does(start(), map[command.Op]int{})

		known := api.Key{Resource: "configmaps", Namespace: "default", Name: "kube-root-ca.crt"}
		controltest.Update(w, known, func(m *corev1.ConfigMap) { m.Data = nil })
		w.Delete(api.Key{Resource: "serviceaccounts", Namespace: "default", Name: "default"})
		changes, err := w.Journal.Hub().Snapshot().Since(0, accounts.Resources...)
		if err != nil {
			t.Fatal(err)
		}
		d.Changed(changes[len(changes)-2:])
		does(d, map[command.Op]int{command.Create: 1, command.Update: 1})
		if got := w.Get(known).(*corev1.ConfigMap); got.Data["ca.crt"] != ca {
			t.Errorf("the certificate is %v", got.Data)
		}
		ca = "second"
		does(start(), map[command.Op]int{command.Update: namespaces})

		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "new"}})
		changes, err = w.Journal.Hub().Snapshot().Since(0, accounts.Resources...)
		if err != nil {
			t.Fatal(err)
		}
		d.Changed(changes[len(changes)-1:])
		does(d, map[command.Op]int{command.Create: 2})
	})
}
