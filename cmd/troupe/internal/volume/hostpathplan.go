package volume

import (
	"context"
	"fmt"
	"path"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// This file decides which files of Compose projects a backup includes.

type projectKey struct{ namespace, name string }

func projectOf(o metav1.Object) projectKey {
	return projectKey{o.GetNamespace(), o.GetLabels()[composelabels.Project]}
}

// listComposeObjects returns the objects of one kind that belong to Compose projects.
func listComposeObjects[T sdk.Object](ctx context.Context, c *sdk.Client) (all []T, _ error) {
	selected := metav1.ListOptions{LabelSelector: composelabels.ManagedBy + "=" + composelabels.Manager}
	for o, err := range sdk.For[T](c).Namespace(metav1.NamespaceAll).All(ctx, selected) {
		if err != nil {
			return nil, err
		}
		all = append(all, o)
	}
	return all, nil
}

// planHostPaths adds the records to plan, and removes their paths from those without backups.
func (v *volumes) planHostPaths(ctx context.Context, plan *backupPlan, defaultRepository string, repositories []*corev1.Secret) error {
	records, err := v.hostRecords(ctx)
	if err != nil {
		return err
	}
	deployments, err := listComposeObjects[*appsv1.Deployment](ctx, v.client)
	if err != nil {
		return err
	}
	jobs, err := listComposeObjects[*batchv1.Job](ctx, v.client)
	if err != nil {
		return err
	}
	services, err := listComposeObjects[*corev1.Service](ctx, v.client)
	if err != nil {
		return err
	}
	for _, r := range records {
		r.Status.DefaultRepository = defaultRepository
		p, project := planHostPath(r, repositories), projectKey{r.Namespace(), r.Project}
		hasWorkloads := slices.ContainsFunc(deployments, func(d *appsv1.Deployment) bool { return projectOf(d) == project }) ||
			slices.ContainsFunc(jobs, func(j *batchv1.Job) bool { return projectOf(j) == project })
		if !hasWorkloads && p.leftOut == "" {
			if found, _ := v.inspectHostPath(ctx, r, &messages.InspectHostPath{}); found.GetMissing() && found.GetEmpty() { // the backup reports an error
				p.leftOut = fmt.Sprintf(`its project and its files were removed, so "troupe delete pv %s" can remove its record`, r.Volume.Name)
			}
		}
		plan.volumes = append(plan.volumes, p)
	}
	plan.unrecorded = unrecordedMounts(records, deployments, services)
	plan.hostPaths = slices.DeleteFunc(plan.hostPaths, func(h hostPathUse) bool {
		if slices.ContainsFunc(plan.unrecorded, func(m unrecordedMount) bool { return m.path == h.path && slices.Contains(h.nodes, m.node) }) {
			return true
		}
		return !slices.ContainsFunc(h.nodes, func(node string) bool {
			r, _ := volumepolicy.RecordOf(records, h.namespace, node, h.path)
			return r == nil
		})
	})
	return nil
}

func planHostPath(r volumepolicy.HostRecord, repositories []*corev1.Secret) volumePlan {
	p := volumePlan{
		namespace: r.Namespace(), claim: r.Name(), volume: r.Volume.Name, hostPath: &r,
		policy: r.Backups(repositories), lastBackup: r.Status.LastBackupTime(persistent.RepositoriesIn(repositories)),
	}
	if mode := p.policy.Mode; mode == volumepolicy.BackupsNever || mode == volumepolicy.BackupsOfOwnData {
		p.leftOut, p.isOptional = p.policy.Exemption(), mode == volumepolicy.BackupsNever
	}
	return p
}

// unrecordedMount is a writable bind mount in the directory of a project that no administrator's "up" has recorded.
type unrecordedMount struct{ path, node, directory string }

func (m unrecordedMount) subject() string {
	return fmt.Sprintf("host path %s on %s", safetext.Line(m.path, safetext.MaxMessage), m.node)
}

func (m unrecordedMount) remedy() error {
	return fmt.Errorf(`its project is not part of the backups yet: run "troupe compose up" in %s there, as an administrator`, safetext.Line(m.directory, safetext.MaxMessage))
}

// unrecordedMounts reads what any tenant can write, so its result must only be reported.
func unrecordedMounts(records []volumepolicy.HostRecord, deployments []*appsv1.Deployment, services []*corev1.Service) (all []unrecordedMount) {
	directories := map[projectKey]string{}
	for _, s := range services {
		if file := s.Annotations[composelabels.OriginAnnotation]; path.IsAbs(file) {
			directories[projectOf(s)] = path.Dir(file)
		}
	}
	for _, r := range records {
		delete(directories, projectKey{r.Namespace(), r.Project})
	}
	for _, d := range deployments {
		pod := &d.Spec.Template.Spec
		for _, source := range volumepolicy.WritableHostPaths(pod) {
			m := unrecordedMount{source, composelabels.PinnedNode(pod), directories[projectOf(d)]}
			if m.node != "" && m.directory != "" && persistent.PathContains(m.directory, source) && !slices.Contains(all, m) {
				all = append(all, m)
			}
		}
	}
	return all
}

// measureHostPaths adds the sizes of the host paths that have regular backups.
func (v *volumes) measureHostPaths(ctx context.Context, r repositoryReport) {
	for _, p := range r.plan.volumes {
		if p.hostPath == nil || p.policy.Schedule == nil {
			continue
		}
		if found, err := v.inspectHostPath(ctx, *p.hostPath, &messages.InspectHostPath{Measure: true}); err == nil {
			r.used[p.volume] = found.Bytes
		}
	}
}
