package reasons_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
)

// "troupe why" notes only the changes before a failure began. This pod last worked 5 minutes ago; its brief readiness
// between two crashes a minute ago does not count. A change of its Secret 9 minutes ago is therefore noted, and one 3
// minutes ago is not. In the fake cluster (problems_test.go), w.changes is each object's history, newest first, and
// w.says has the controllers' reports.
func TestAChangeDuringACrashLoopIsNotNoted(t *testing.T) {
	for changed, noted := range map[int]bool{9: true, 3: false} {
		w := newWatched()
		p := w.pod("app")
		p.Status.Conditions[0] = corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: minutesAgo(1)}
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "db"}}}}
		w.objects = append(w.objects, &corev1.Secret{ObjectMeta: meta("team", "db")})
		w.says[api.KeyOf(p)] = why.For(why.Waiting("NotReady", "is not ready"), why.OfContainer("c", why.Stuck(catalog.CrashLoopBackOff, "has exited")))
		ready := func(minutes int, status string) *messages.PastChange {
			field := &messages.FieldChange{Path: "status.conditions[Ready].status", New: new(`"` + status + `"`)}
			return &messages.PastChange{Uid: string(p.UID), Time: why.Time(minutesAgo(minutes).Time), Fields: []*messages.FieldChange{field}}
		}
		w.changes = map[string][]*messages.PastChange{
			"app": {ready(1, "False"), ready(1, "True"), ready(5, "False"), ready(20, "True"), ready(21, "False")},
			"db":  {{Time: why.Time(minutesAgo(changed).Time), Author: &messages.Author{User: "ann"}, Fields: []*messages.FieldChange{{Path: "data.password"}}}},
		}
		w.expectAdvice(t, p, "secret db was changed by ann", noted)
	}
}
