package volume

import (
	"errors"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/workload"
)

func deploymentPod(name, deployment, hash string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Name: name, UID: types.UID(name), Labels: map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: hash},
		OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Name: deployment + "-" + hash, Controller: new(true)}},
	}}
}

func TestANewPodWaitsForItsPredecessor(t *testing.T) {
	terminating := func(p *corev1.Pod) *corev1.Pod {
		p = p.DeepCopy()
		p.DeletionTimestamp = new(metav1.Unix(1, 0)) // long past, as on a node that learns of it late
		return p
	}
	sibling := deploymentPod("old", "db", "v2")
	earlier := deploymentPod("old", "db", "v1")
	const waits = "pod old is terminating"
	for _, c := range []struct {
		name      string
		user      *corev1.Pod // of the volume, as the replica shows it
		exclusive bool
		want      string // in the error; "" if the pods share the volume
	}{
		{name: "a running sibling", user: sibling},
		{name: "a running pod in a rolling update", user: earlier},
		{name: "another workload's terminating pod", user: terminating(deploymentPod("old", "backup", "v2"))},
		{name: "a terminating pod without a controller", user: terminating(&corev1.Pod{})},
		{name: "a terminating sibling", user: terminating(sibling), want: waits},
		{name: "an earlier revision's terminating pod", user: terminating(earlier), want: waits},
		{name: "a pod that was deleted by force", want: errBusy.Error()},
		{name: "ReadWriteOncePod", user: sibling, exclusive: true, want: errBusy.Error()},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &Storage{
				Counts: func(types.UID) bool { return c.user != nil },
				Pod:    func(types.UID) *corev1.Pod { return c.user },
			}
			err := s.checkUsers(deploymentPod("new", "db", "v2"), grant{exclusive: c.exclusive}, []types.UID{"new", "old"})
			switch {
			case c.want == "" && err != nil:
				t.Errorf("got %v, want the pods to share the volume", err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("got %v, want an error with %q", err, c.want)
			case errors.Is(err, workload.ErrPredecessorStopping) != (c.want == waits):
				t.Errorf("got %v, want ErrPredecessorStopping exactly for a terminating sibling", err)
			}
		})
	}
}
