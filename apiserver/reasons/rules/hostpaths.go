package rules

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// unsettledHostPath selects the record of a host path whose backups fail, or whose node has left.
func unsettledHostPath(v view.View, pv *corev1.PersistentVolume) []rule.Finding {
	if persistent.HostPathOf(pv) == nil {
		return nil
	}
	s, _ := persistent.StatusOf(pv) // an unreadable status has no node
	return rule.ExamineIf(s.Trouble != "" || !v.Public().Exists(view.NodeKey(s.Node)))
}
