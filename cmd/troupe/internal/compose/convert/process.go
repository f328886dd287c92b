package convert

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// setProcess translates how the container's process starts and stops.
func (s *service) setProcess() {
	s.setCommand()
	s.container.WorkingDir = s.config.WorkingDir
	s.container.Stdin = s.config.StdinOpen
	s.container.TTY = s.config.Tty
	if ptr.Deref(s.config.Init, false) && s.config.Pid != "host" {
		s.pod.Spec.ShareProcessNamespace = new(true) // the pod's own PID 1 reaps zombies
	}
	grace := ptr.Deref(s.config.StopGracePeriod, types.Duration(10*time.Second))
	s.pod.Spec.TerminationGracePeriodSeconds = new(int64(seconds(time.Duration(grace))))
	lifecycle := corev1.Lifecycle{
		PostStart:  s.hook("post_start", s.config.PostStart),
		PreStop:    s.hook("pre_stop", s.config.PreStop),
		StopSignal: s.stopSignal(),
	}
	if lifecycle != (corev1.Lifecycle{}) {
		s.container.Lifecycle = &lifecycle
	}
	if lifecycle.StopSignal != nil {
		s.pod.Spec.OS = &corev1.PodOS{Name: corev1.Linux} // the API requires it with a signal
	}
}

func (s *service) setCommand() {
	entrypoint, command := s.config.Entrypoint, s.config.Command
	// Kubernetes has no empty entrypoint, but its "command" replaces the image's.
	if cleared := entrypoint != nil && strings.Join(entrypoint, "") == ""; cleared {
		if len(command) == 0 {
			s.failf("entrypoint", "is empty, so nothing would run; set command")
		}
		entrypoint, command = command, nil
	}
	if command != nil && len(command)+len(entrypoint) == 0 {
		s.warnf("command", "is empty, so the image's CMD applies; set entrypoint to run without it")
	}
	s.container.Command = escape(entrypoint)
	s.container.Args = escape(command)
}

// escape protects arguments from Kubernetes, which expands $(NAME) and reduces $$ to $.
func escape(arguments []string) (escaped []string) {
	for _, argument := range arguments {
		escaped = append(escaped, strings.ReplaceAll(argument, "$", "$$"))
	}
	return escaped
}

func (s *service) hook(key string, hooks []types.ServiceHook) *corev1.LifecycleHandler {
	if len(hooks) == 0 {
		return nil
	}
	if len(hooks) > 1 {
		s.failf(key, `a container has only one such hook; join the commands with "sh -c"`)
	}
	// Kubernetes expands nothing in a hook.
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: hooks[0].Command}}
}

// signalNames are Linux's signals, starting at 1.
var signalNames = strings.Fields(`HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT
	CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS`)

func (s *service) stopSignal() *corev1.Signal {
	name := strings.TrimPrefix(strings.ToUpper(s.config.StopSignal), "SIG")
	if name == "" {
		return nil
	}
	if number, _ := strconv.Atoi(name); number >= 1 && number <= len(signalNames) {
		name = signalNames[number-1]
	}
	if realTime := strings.HasPrefix(name, "RTM"); !realTime && !slices.Contains(signalNames, name) {
		s.failf("stop_signal", "%q is unknown; use a name such as SIGINT", s.config.StopSignal)
	}
	return new(corev1.Signal("SIG" + name))
}

// seconds rounds up.
func seconds(d time.Duration) int32 { return int32(min(math.Ceil(d.Seconds()), math.MaxInt32)) }
