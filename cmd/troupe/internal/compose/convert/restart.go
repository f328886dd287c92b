package convert

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/utils/ptr"
)

// restartPolicy is the meaning of "restart" or, with precedence, of "deploy.restart_policy".
type restartPolicy struct {
	mode    string // "", "no", "on-failure" or "always", unless it is invalid
	retries int32  // 0: not specified
}

func restartPolicyOf(config types.ServiceConfig) restartPolicy {
	mode, count, _ := strings.Cut(config.Restart, ":")
	retries, _ := strconv.ParseUint(count, 10, 31) // Docker Compose ignores an invalid count too
	if config.Deploy != nil && config.Deploy.RestartPolicy != nil {
		mode = cmp.Or(config.Deploy.RestartPolicy.Condition, mode)
		retries = ptr.Deref(config.Deploy.RestartPolicy.MaxAttempts, 0)
	}
	switch mode {
	case "none":
		mode = types.RestartPolicyNo
	case "any", types.RestartPolicyUnlessStopped:
		mode = types.RestartPolicyAlways
	}
	return restartPolicy{mode, int32(min(retries, math.MaxInt32))}
}

func alwaysRestarts(config types.ServiceConfig) bool {
	return restartPolicyOf(config).mode == types.RestartPolicyAlways
}

// runsOnce reports whether the service becomes a Job. The restart policy alone cannot decide that: many servers
// have none, and only a Deployment brings them back after a reboot or a move.
func (s *service) runsOnce() bool {
	switch {
	case s.config.GetScale() == 0:
		return false
	case s.awaitedWith(types.ServiceConditionCompletedSuccessfully):
		return true
	case alwaysRestarts(s.config), s.isServer():
		return false
	case restartPolicyOf(s.config).mode == types.RestartPolicyNo:
		return true
	}
	// A setup script, such as one that creates a bucket, acts on another service and lacks the others' restart policy.
	hasOwnCommand := len(s.config.Command)+len(s.config.Entrypoint) > 0
	return hasOwnCommand && len(s.config.DependsOn) > 0 && s.anyService(alwaysRestarts)
}

func (s *service) isServer() bool {
	hasPorts := len(s.config.Ports)+len(s.config.Expose) > 0 || s.extension.port != 0
	return hasPorts || s.container.ReadinessProbe != nil || s.awaitedWith(types.ServiceConditionHealthy)
}

// checkRestart reports where the workload's kind is a guess, or contradicts the restart policy.
func (s *service) checkRestart() {
	mode := restartPolicyOf(s.config).mode
	switch {
	case !slices.Contains([]string{"", types.RestartPolicyNo, types.RestartPolicyOnFailure, types.RestartPolicyAlways}, mode):
		s.failf("restart", `%q is not a restart policy; use "no", on-failure, always or unless-stopped`, mode)
	case mode == types.RestartPolicyOnFailure && s.runsOnce() && restartPolicyOf(s.config).retries == 0:
		s.warnf("restart", `runs once, as a Job, and is retried only %d times; set "on-failure:N" for another limit, or "restart: always" if it must keep running`, defaultRetries)
	case mode == types.RestartPolicyAlways, s.config.GetScale() == 0, s.awaitedWith(types.ServiceConditionCompletedSuccessfully):
	case s.runsOnce():
		s.warnf("restart", `runs once, as a Job; if it must keep running, set "restart: always"`)
	case mode != "":
		s.warnf("restart", `runs as a Deployment, which restarts it after every failure; set "restart: unless-stopped" to accept that`)
	}
}
