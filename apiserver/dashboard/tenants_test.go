package dashboard_test

import (
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

// dev can read everything in the namespace default of the fake cluster (world_test.go), and w.crawl returns every page
// that dev's links lead to. Apart from times, none may change when the namespace finance appears, not even the event
// that guesses the name of its pod.
func TestPagesDoNotDependOnAnotherNamespace(t *testing.T) {
	w := busyWorld(t)
	w.changes = nil // the fake history does not authorize
	dev := w.grant("dev", "default", "*")
	w.put(&corev1.Event{
		ObjectMeta: named("default", "web.9"), Message: "needs finance/payroll",
		InvolvedObject: corev1.ObjectReference{Kind: "Service", Namespace: "default", Name: "web", UID: "s-web"},
	})
	times := regexp.MustCompile(`<time .*?</time>|\d\d:\d\d(:\d\d)?|\b(\d+[dhms])+\b`)
	crawl := func() map[string]string {
		pages := w.crawl(dev)
		for path, page := range pages {
			pages[path] = text(times.ReplaceAllString(page, ""))
		}
		return pages
	}
	without := crawl()
	w.put(
		&corev1.Namespace{ObjectMeta: named("", "finance")},
		waits(w.pod("finance", "payroll", "n1", nil), "CrashLoopBackOff", "back-off", w.ago(0)),
		&corev1.Service{ObjectMeta: named("finance", "web")},
		&corev1.PersistentVolumeClaim{ObjectMeta: named("finance", "data")},
		&corev1.Event{ObjectMeta: named("finance", "payroll.1"), Type: corev1.EventTypeWarning, LastTimestamp: w.ago(0)},
	)
	if d := cmp.Diff(without, crawl()); d != "" {
		t.Error(d)
	}
}
