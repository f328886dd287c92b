package services

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// exposure is [state.balancerStatus] with the conflicts of the Service's other external addresses and its node ports.
func (s *state) exposure(svc *corev1.Service) (status corev1.LoadBalancerStatus, problems []problem, retrySoon bool) {
	status, problems, retrySoon = s.balancerStatus(svc)
	return status, slices.Concat(problems, s.externalIPConflicts(svc), s.conflicts(svc, status)), retrySoon
}

// ExposureProblems returns the controller's warnings about the external addresses and ports of a stored Service.
func ExposureProblems(hub *journal.Hub, svc *corev1.Service, c Config) (all []phrase.Text) {
	_, problems, _ := (&state{hub: hub, config: c}).exposure(svc)
	for _, p := range problems {
		all = append(all, p.message)
	}
	return all
}
