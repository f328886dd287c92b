package rules

import (
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

const manyJobs = 5000

// accumulatingJobs finds a namespace with many completed Jobs that nothing deletes. Every server holds them in memory.
func accumulatingJobs(v view.View, namespace *corev1.Namespace) []rule.Finding {
	if len(v.Public().List("jobs.batch", namespace.Name)) < manyJobs {
		return nil
	}
	kept := 0
	for _, job := range view.AllOf[*batchv1.Job](v, namespace.Name) {
		hasCleanup := job.Spec.TTLSecondsAfterFinished != nil || len(job.OwnerReferences) > 0
		if !hasCleanup && judge.JobHas(job, batchv1.JobComplete) {
			kept++
		}
	}
	if kept < manyJobs {
		return nil
	}
	cause := why.Stuck(catalog.JobsAccumulating,
		`are never deleted, and %d of them take memory on every server: set ttlSecondsAfterFinished in new Jobs, and run "troupe delete jobs -n %s --field-selector status.successful!=0" while none is running; that also deletes successful Jobs with a TTL or an owner, such as a CronJob's`,
		kept, namespace.Name)
	return rule.Causes(rule.But(catalog.JobsAccumulating, "its Jobs accumulate"), why.Of("its completed Jobs", cause))
}
