package apps

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Harm is something that the apps' users notice, in the manual's words.
type Harm string

// The harms that a fault can excuse.
const (
	FailedRequests     Harm = "failed requests"
	FailedHostRequests Harm = "failed requests to `hostNetwork` pods"
	FailedWrites       Harm = "failed or slow writes"
	BrokenConnections  Harm = "broken connections"
	Restarts           Harm = "restarts"
	DelayedJobs        Harm = "delayed jobs"
	LostJobs           Harm = "lost jobs"
	SecondCopies       Harm = "second copies"
	LostContainerFiles Harm = "lost files outside volumes"
)

// lostData is excused only by [Set.AcceptLoss].
const lostData Harm = "lost data in volumes"

// NodeLoss is the harm of a node that stops.
var NodeLoss = []Harm{FailedRequests, FailedHostRequests, FailedWrites, BrokenConnections, Restarts, DelayedJobs, LostJobs, LostContainerFiles}

// writes maps rows or files to the time of their acknowledgement. Each is named after the Unix microsecond
// in which its write began.
type writes map[int64]time.Time

// record requires s.mu.
func (s *Set) record(harm Harm, format string, args ...any) {
	s.incidents[harm] = append(s.incidents[harm], time.Now().Format(time.TimeOnly)+" "+fmt.Sprintf(format, args...))
}

func (s *Set) takeIncidents() map[Harm][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer clear(s.incidents)
	return maps.Clone(s.incidents)
}

// loss is a period whose writes a failover or a restore may have discarded.
type loss struct{ copied, replaced time.Time }

// AcceptLoss excuses the loss of a volume's writes since the time of the copy that has replaced it.
func (s *Set) AcceptLoss(claim Claim, copied time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.losses[claim] = append(s.losses[claim], loss{copied, time.Now()})
}

// isAcceptedLoss goes by the write's start, because the old volume's acknowledgement can arrive after its replacement.
// It requires s.mu.
func (s *Set) isAcceptedLoss(claim Claim, began, acknowledged time.Time) bool {
	return slices.ContainsFunc(s.losses[claim], func(l loss) bool { return acknowledged.After(l.copied) && began.Before(l.replaced) })
}

// AwaitRecovery waits until the pods are ready, and all clients have succeeded since the end of a fault.
func (s *Set) AwaitRecovery(t *testing.T, server *lab.Host, faultEnded time.Time) {
	t.Helper()
	awaitPods(t, server)
	s.awaitClients(t, faultEnded)
}

// Check waits for the apps to recover, and fails the test for any harm since the last check that is not excused.
func (s *Set) Check(t *testing.T, server *lab.Host, faultEnded time.Time, excused ...Harm) {
	t.Helper()
	s.AwaitRecovery(t, server, faultEnded)
	s.findRestarts(awaitPods(t, server))
	s.findLostJobs(slices.Contains(excused, LostJobs))
	s.findLostWrites(t, "uploads", s.uploads, lostData, func() (string, error) { return s.get(s.serviceURL(uploadsPort) + "cgi-bin/list") })
	s.findLostWrites(t, "notes", s.notes, LostContainerFiles, func() (string, error) { return s.get(s.serviceURL(notesPort) + "cgi-bin/list") })
	s.findLostWrites(t, "postgres", s.rows, lostData, func() (string, error) {
		out, stderr, code := server.TryTroupe("", "exec", "-n", Namespace, "postgres-0", "--", "psql", "-U", "postgres", "-Atc", "table orders")
		if code != 0 {
			return "", fmt.Errorf("exit code %d: %s", code, stderr)
		}
		return out, nil
	})
	for harm, incidents := range s.takeIncidents() {
		report, verdict := t.Errorf, "unexpected"
		if slices.Contains(excused, harm) {
			report, verdict = t.Logf, "expected"
		}
		report("%s harm: %s (%d), from %q to %q", verdict, harm, len(incidents), incidents[0], incidents[len(incidents)-1])
	}
}

// awaitPods waits until the first container of each current pod is ready, and returns their IDs.
// It omits the worker, which restarts after each job, and is judged by its jobs.
func awaitPods(t *testing.T, server *lab.Host) (containers map[string]string) {
	t.Helper()
	api := server.Client()
	lab.Eventually(t, e2e.Timeout, "the pods of the ordinary apps are ready", func() error {
		containers = map[string]string{}
		for _, namespace := range []string{Namespace, Project} {
			list, err := api.CoreV1().Pods(namespace).List(e2e.RequestContext(t), metav1.ListOptions{})
			if err != nil {
				return err
			}
			for _, p := range list.Items {
				switch statuses := p.Status.ContainerStatuses; {
				case p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed || p.Status.Phase == corev1.PodSucceeded:
				case p.Labels["app"] == "worker":
				case len(statuses) > 0 && statuses[0].Ready:
					containers[p.Name] = statuses[0].ContainerID
				default:
					return fmt.Errorf("pod %s on %q is %s: %s", p.Name, p.Spec.NodeName, p.Status.Phase, e2e.ContainerStates(&p))
				}
			}
		}
		return nil
	})
	return containers
}

func (s *Set) findRestarts(pods map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, container := range pods {
		if before, existed := s.pods[name]; !existed {
			s.record(Restarts, "pod %s is new", name)
		} else if before != container {
			s.record(Restarts, "pod %s has a new container", name)
		}
	}
	s.pods = pods
}

// findLostJobs counts the unfinished jobs after which a worker has started another. If the fault may have killed the
// newest job too, it forgets that one, so that the next check does not count it.
func (s *Set) findLostJobs(excused bool) {
	overtaken := s.overtakenJobs()
	if excused {
		s.mu.Lock()
		clear(s.openJobs)
		s.mu.Unlock()
	}
	s.awaitJobs(overtaken)
	if !excused {
		s.awaitJobs(s.overtakenJobs()) // the newest job can have been overtaken meanwhile
	}
}

// awaitJobs counts the jobs that do not finish in time. An overtaken job can still finish, because two workers run during a trial.
func (s *Set) awaitJobs(jobs map[string]time.Time) {
	for _, started := range jobs {
		time.Sleep(time.Until(started.Add(jobTimeout)))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for job, started := range jobs {
		if !s.finishedJobs[job] {
			s.record(LostJobs, "the job that started at %s", started.Format(time.TimeOnly))
			delete(s.openJobs, job)
		}
	}
}

// overtakenJobs returns the start times of the unfinished jobs other than the newest.
func (s *Set) overtakenJobs() map[string]time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	jobs := maps.Clone(s.openJobs)
	maps.DeleteFunc(jobs, func(_ string, started time.Time) bool { return !started.Before(s.clients["worker"].succeeded) })
	return jobs
}

func (s *Set) findLostWrites(t *testing.T, app string, acknowledged writes, harm Harm, list func() (string, error)) {
	t.Helper()
	listed, stored := time.Now(), map[string]bool{}
	lab.Eventually(t, e2e.Timeout, "the data of "+app+" is read", func() error {
		text, err := list()
		for name := range strings.FieldsSeq(text) {
			stored[name] = true
		}
		return err
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(acknowledged)) {
		if at := acknowledged[name]; at.Before(listed) && !stored[strconv.FormatInt(name, 10)] {
			if !s.isAcceptedLoss(Claim(app), time.UnixMicro(name), at) {
				s.record(harm, "%s: the write of %s", app, at.Format(time.TimeOnly))
			}
			delete(acknowledged, name)
		}
	}
}
