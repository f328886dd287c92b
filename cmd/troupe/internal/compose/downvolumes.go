package compose

import (
	"context"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// As in Docker, "down --volumes" deletes the file's named and anonymous volumes, and never a bind mount's data.

// reasonToSpare returns why --volumes does not delete a PVC, or "". A nil file stands for the whole project.
func reasonToSpare(claim *object, file *project.Project) string {
	annotations := claim.GetAnnotations()
	// A recovered PVC has its annotations only after the next "up".
	mayBeRecoveredCopy := annotations[originAnnotation] == "" && strings.HasPrefix(claim.GetName(), "bind-")
	switch directory := annotations[convert.DirectoryAnnotation]; {
	case directory != "":
		return fmt.Sprintf("it has the data of the bind mount %s", directory)
	case file != nil && isVolumeOf(file, claim):
		return ""
	case mayBeRecoveredCopy:
		return "it may have the data of a bind mount"
	case file != nil:
		return "its volume is not in the file"
	}
	return ""
}

// isVolumeOf reports whether a PVC is one of a file's named or anonymous volumes, or a VOLUME of a service's image.
func isVolumeOf(file *project.Project, claim *object) bool {
	names := sets.New[string]()
	for _, volume := range file.Volumes {
		names.Insert(convert.Name(strings.TrimPrefix(volume.Name, file.Name+"_")))
	}
	for service, config := range file.AllServices() {
		for _, mount := range config.Volumes {
			if mount.Source == "" {
				names.Insert(convert.AnonymousPVCName(service, mount.Target))
			}
		}
		if path := claim.GetAnnotations()[imageVolumeAnnotation]; path != "" {
			names.Insert(convert.AnonymousPVCName(service, path))
		}
	}
	return names.Has(claim.GetName())
}

// deleteVolumes deletes the PVCs that --volumes covers, and names the others. staying has the orphans' workloads.
func (t *target) deleteVolumes(ctx context.Context, claims []*object, file *project.Project, staying []*object) error {
	var covered []*object
	for _, claim := range claims {
		if reason := reasonToSpare(claim, file); reason != "" {
			t.report(`%s kept, because %s ("troupe -n %s delete pvc %s" deletes it)`, keyOf(claim), reason, t.namespace, claim.GetName())
		} else {
			covered = append(covered, claim)
		}
	}
	return t.removeClaims(ctx, covered, staying)
}

// removeClaims deletes PVCs. Like Docker, it keeps one that an orphan or something outside the project uses.
func (t *target) removeClaims(ctx context.Context, claims, orphans []*object) error {
	pods, err := t.kube.CoreV1().Pods(t.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	users := map[string]key{} // by PVC
	for _, p := range pods.Items {
		for _, name := range claimsOf(p.Spec) {
			if p.DeletionTimestamp == nil {
				users[name] = key{"Pod", p.Name}
			}
		}
	}
	staying := indexByKey(orphans)
	for k, o := range t.existing { // a sleeping workload has no pods
		for _, name := range claimsOf(templateOf(o).Spec) {
			if !t.owns(o) || staying[k] != nil {
				users[name] = k
			}
		}
	}
	return concurrently(claims, func(claim *object) error {
		if user, inUse := users[claim.GetName()]; inUse {
			t.warn("%s is kept, because %s uses it", keyOf(claim), user)
			return nil
		}
		return t.remove(ctx, claim, nil)
	})
}
