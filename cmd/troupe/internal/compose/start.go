package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

// condition is a state that a service can be awaited in.
type condition string

const (
	started   condition = "started"
	healthy   condition = "healthy"
	completed condition = "completed"
)

var conditionsInFile = map[string]condition{
	types.ServiceConditionStarted:               started,
	types.ServiceConditionHealthy:               healthy,
	types.ServiceConditionCompletedSuccessfully: completed,
}

// milestones has, for each condition, a function that starts a service and waits for that condition. Each step
// happens once, however many services depend on it.
type milestones map[condition]func() error

// startServices starts each service as soon as its dependencies allow. A failure stops only the services that
// depend on the failed one.
func (u *up) startServices(ctx context.Context) error {
	services := map[string]milestones{}
	for _, s := range u.plan.Services {
		start := sync.OnceValue(func() error { return u.startService(ctx, s, services) })
		afterStart := func(c condition) func() error {
			return sync.OnceValue(func() error {
				if err := start(); err != nil {
					return err
				}
				return u.await(ctx, s, c)
			})
		}
		services[s.Name] = milestones{started: start, healthy: afterStart(healthy), completed: afterStart(completed)}
	}
	var reported sync.Map // a dependent service returns the error of its dependency
	return concurrently(u.plan.Services, func(s convert.Service) error {
		err := services[s.Name][u.goalOf(s)]()
		if s.MayComplete && services[s.Name][started]() == nil && u.stopIfExited(ctx, s) {
			return nil
		}
		if _, repeated := reported.LoadOrStore(err, true); repeated {
			return nil
		}
		return err
	})
}

// goalOf returns the condition that a service must meet before the command returns.
func (u *up) goalOf(s convert.Service) condition {
	isOneShot := slices.ContainsFunc(u.plan.Services, func(other convert.Service) bool {
		return slices.ContainsFunc(other.DependsOn, func(d convert.Dependency) bool {
			return d.Service == s.Name && conditionsInFile[d.Condition] == completed
		})
	})
	if u.waitHealthy && !isOneShot { // its dependents await a one-shot service, and decide whether it may fail
		return healthy
	}
	return started
}

func (u *up) startService(ctx context.Context, s convert.Service, services map[string]milestones) error {
	for _, d := range s.DependsOn {
		if !u.isPlanned(d.Service) {
			continue
		}
		switch err := services[d.Service][cmp.Or(conditionsInFile[d.Condition], started)](); {
		case err != nil && (d.Required || ctx.Err() != nil):
			u.report("%s: skipped, because it depends on %s", s.Name, d.Service)
			u.resumeAfterRecopy(ctx, s)
			return err
		case err != nil:
			u.warn("service %q starts without its optional dependency %q, which has failed", s.Name, d.Service)
		case d.Restart:
			u.awaitOldPods(ctx, d.Service)
		}
	}
	if err := u.copyPodVolumes(ctx, s); err != nil {
		return err
	}
	if err := u.applyAll(ctx, append(slices.Clone(s.Objects), s.Workload)); err != nil {
		return err
	}
	if err := u.startIfUnchanged(ctx, s.Workload); err != nil {
		return fmt.Errorf("start service %q: %w", s.Name, err)
	}
	return u.await(ctx, s, started)
}

const (
	explainInterval = 2 * time.Second
	// failureDelay is how long an error must last to end a wait. It outlasts the first retry of a pull or a container.
	failureDelay = 15 * time.Second
)

// await waits until a service meets a condition, and prints what it is waiting for.
func (u *up) await(ctx context.Context, s convert.Service, c condition) error {
	var last observation
	explained, hopeful := time.Now(), time.Now()
	printed := sets.New[string]() // codes
	defer output.Await(u.ErrOut, "service %s to be %s", s.Name, c)()
	err := poll(ctx, u.waitTimeout, func(ctx context.Context) (bool, error) {
		current, err := u.observe(ctx, s.Workload, c)
		if err != nil {
			return apierrors.IsNotFound(err), err
		}
		if err := u.stopUnhealthyPredecessors(ctx, s, current); err != nil {
			return false, err
		}
		switch last = current; {
		case last.reached != "":
			return true, nil
		case last.exited && s.MayComplete:
			return true, errors.New("it has exited")
		case last.failed:
			return true, errors.New("its Job has failed")
		case time.Since(explained) < explainInterval:
			return false, nil
		}
		reason := u.explain(ctx, s.Workload, last)
		explained = time.Now()
		if reason.GetSeverity() > messages.Severity_SEVERITY_OK && !printed.Has(rootcause.Of(reason).Code) {
			printed.Insert(rootcause.Of(reason).Code)
			u.report("%s: waiting: %s", s.Name, rootcause.Text(reason))
		}
		if !last.isStuck(reason, s.UnhealthyAfter) {
			hopeful = explained
		} else if time.Since(hopeful) > failureDelay {
			return true, errors.New("the cluster keeps trying")
		}
		return false, nil
	})
	if err != nil {
		failure := map[condition]string{started: "did not start", healthy: "is not healthy", completed: "did not complete"}[c]
		reason := u.explain(ctx, s.Workload, last)
		return withLoginAdvice(withCause(fmt.Errorf("service %q %s: %w", s.Name, failure, err), reason), reason)
	}
	if previous, _ := u.states.Swap(s.Name, last.reached); previous != last.reached {
		u.report("%s: %s", s.Name, last.reached)
	}
	return nil
}

// explain prefers the awaited pod, because the workload's worst problem can be that of a pod that is being replaced.
func (t *target) explain(ctx context.Context, workload *object, o observation) *messages.Reason {
	if o.awaited != nil {
		if reason, err := t.client.Why(ctx, "pods", t.namespace, o.awaited.Name); err == nil {
			return reason
		}
	}
	return t.why(ctx, workload)
}

// settleTime is how long a new container is watched for an early exit.
const settleTime = 3 * time.Second

// exitedStopTimeout is how long a node may take to report an exited container as stopped.
const exitedStopTimeout = 30 * time.Second

// stopIfExited stops a Deployment's pods if it turns out to be a one-shot service. They would run again after
// each reboot, and in an endless loop if an earlier version has created its template or runs its node.
func (u *up) stopIfExited(ctx context.Context, s convert.Service) bool {
	var o observation
	_ = poll(ctx, settleTime, func(ctx context.Context) (_ bool, err error) { // after a timeout, the service keeps running
		o, err = u.observe(ctx, s.Workload, started)
		return err == nil && (o.exited || time.Since(o.lastStart) > settleTime), err
	})
	if !o.exited {
		return false
	}
	const advice = `set restart: "no" to run it once as a Job, or restart: always`
	stopCtx, cancel := context.WithTimeout(ctx, exitedStopTimeout)
	defer cancel()
	if u.stopInPlace(stopCtx, s.Workload) == nil {
		u.warn(`service %q has exited with code 0, and stays stopped; "troupe compose logs %[1]s" shows its output: %s`, s.Name, advice)
		return true
	}
	// An older server or node cannot stop a pod in place.
	if u.patch(ctx, s.Workload, `{"spec": {"replicas": 0}}`) != nil {
		return false
	}
	u.warn("service %q has exited with code 0, and was scaled to zero: %s", s.Name, advice)
	return true
}
