package controltest_test

import (
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/rollouts"
)

// annotatedDeployment runs the image "good", and opts in to automatic rollback. An image counts as working after a
// minute, and as crashing after three exits. A pod reports an image from a registry as NAME@DIGEST (Digested), and one
// that was pushed to the cluster by its ID.

// A restart picks up a broken image under the same tag, so restoring the old template would not help. The automatic
// rollback pins the last digest that worked, if it is still available. The helpers are in rollouts_test.go.
func TestRollbackReturnsToTheDigestThatRan(t *testing.T) {
	image := func(version string) imagecatalog.Entry {
		return imagecatalog.Entry{Name: "docker.io/library/good:latest", Arch: "amd64", ID: digest.FromString("id" + version), Manifest: digest.FromString(version)}
	}
	first, good, bad := image("first"), image("good"), image("bad")
	pinned := "good@" + good.Manifest.String()
	for name, c := range map[string]struct {
		ran         []string             // the image IDs that ran long enough to count as good
		failed      string               // the image ID that crashes
		catalog     []imagecatalog.Entry // the images that were pushed to the cluster itself
		want, event string
	}{
		"from a registry":      {[]string{good.Digested()}, bad.Digested(), nil, pinned, "is pinned"},
		"the last that ran":    {[]string{first.Digested(), good.Digested()}, bad.Digested(), nil, pinned, "is pinned"},
		"the tag is unchanged": {[]string{good.Digested()}, good.Digested(), nil, "good", "keeps crashing"},
		"pushed":               {[]string{good.ID.String()}, bad.ID.String(), []imagecatalog.Entry{bad, good.Untagged()}, pinned, "is pinned"},
		"pushed and lost":      {[]string{good.ID.String()}, bad.ID.String(), []imagecatalog.Entry{bad}, "good", "cannot be restored"},
	} {
		t.Run(name, func(t *testing.T) {
			runRollouts(t, func(w *controltest.World) {
				w.Create(annotatedDeployment(rollouts.RollbackAnnotation))
				for _, id := range c.ran {
					for _, pod := range controltest.List[*corev1.Pod](w, "pods", "default") {
						setContainerStatus(w, pod, corev1.ConditionTrue, corev1.ContainerStatus{Name: "c", Ready: true, ImageID: id})
					}
					w.Advance(2 * time.Minute)
				}
				catalog, err := imagecatalog.Catalog{Images: c.catalog}.Encode()
				if err != nil {
					w.T.Fatal(err)
				}
				controltest.Update(w, imagecatalog.Holder, func(n *corev1.Namespace) { n.Annotations = map[string]string{imagecatalog.Annotation: catalog} })
				updateRollout(w, func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{"restarted": "now"} })
				for _, pod := range controltest.List[*corev1.Pod](w, "pods", "default") {
					if pod.Annotations["restarted"] != "" {
						setContainerStatus(w, pod, corev1.ConditionFalse, corev1.ContainerStatus{
							Name: "c", ImageID: c.failed, RestartCount: 3, State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1}},
						})
					}
				}
				w.Advance(5 * time.Second)
				expectImage(w, c.want, "after the rollback")
				expectEvent(w, "RolledBack", c.event)
			})
		})
	}
}
