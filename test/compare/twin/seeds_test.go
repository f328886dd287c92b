//go:build integration && long

package twin

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

var (
	seedCount         = flag.Uint64("seeds", 1, "the number of seeds")
	firstSeed         = flag.Uint64("from", 1, "the first seed")
	troupeTimeout     = flag.Duration("patience", 3*time.Minute, "how long the nodes may differ after a step")
	kubernetesTimeout = flag.Duration("kubernetes-patience", 8*time.Minute, "how long Kubernetes may take for a step")
)

const (
	concurrentSeeds = 24
	maxFailedSeeds  = 20 // each waits for troupeTimeout
)

// seedEnvironment is what all seeds share.
type seedEnvironment struct {
	images         []string
	restarter      *agentRestarter
	kubernetesPods corelisters.PodLister // polling kube-apiserver would delay kubelet's status updates
}

// scenario is the life of one seed's pod on both nodes. Its choices depend only on the seed.
type scenario struct {
	seedEnvironment
	t            *testing.T
	random       *rand.Rand
	ours, theirs *side

	// What Kubernetes is expected to do. It selects the possible operations, and tells when a step is complete.
	policy     corev1.RestartPolicy
	containers []*containerModel // in the order of their start
	finished   bool              // the pod's phase is terminal
	deleted    bool

	version              int  // the last value that was written to a file or an object
	needsSameKubelet     bool // a restarted kubelet could not mount the pod's volumes
	blocksKubeletRestart bool
	restartsSeen         int64
	transition           *transition
	eventTransitions     map[containerEvent]*transition // in which each event first occurred
	last                 snapshot                       // Kubernetes', after the previous step
	trace                strings.Builder
}

// TestSeeds applies random operations to live pods, and compares the nodes after each step. One node runs Troupe
// (ours), and the other real Kubernetes (theirs). Each random seed yields one pod and up to ten operations
// (seedoperations_test.go). The two images are busybox with different variables, so that a change of image is visible.
func TestSeeds(t *testing.T) {
	images := make([]string, 2)
	for _, n := range []*testNode{troupeNode, kubernetesNode} {
		s := &side{TB: t, testNode: n, ctx: t.Context(), namespace: "seeds"}
		for i, env := range [][]string{{"VERSION=0"}, {"VERSION=1", "HOSTNAME=0.0.0.0"}} {
			images[i] = s.loadImage(fmt.Sprint(i), func(c *v1.Config) { c.Env = append(c.Env, env...) })
		}
	}
	restarter := &agentRestarter{}
	informer := coreinformers.NewPodInformer(kubernetesNode.client, "", 0, nil)
	go informer.RunWithContext(t.Context())
	shared := seedEnvironment{images, restarter, corelisters.NewPodLister(informer.GetIndexer())}
	var passed, failed atomic.Int64
	var group errgroup.Group
	group.SetLimit(concurrentSeeds)
	for seed := *firstSeed; seed < *firstSeed+*seedCount && failed.Load() < maxFailedSeeds; seed++ {
		group.Go(func() error {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				defer func() {
					if t.Failed() {
						failed.Add(1)
					} else {
						passed.Add(1)
					}
				}()
				runSeed(t, seed, shared)
			})
			return nil
		})
	}
	must.Succeed(t, group.Wait())
	harness.Summarize(t, "seeds from %d: %d of %d passed, %d failed; the agents restarted %d times",
		*firstSeed, passed.Load(), *seedCount, failed.Load(), restarter.count.Load())
}

func runSeed(t *testing.T, seed uint64, shared seedEnvironment) {
	namespace := fmt.Sprint("seed-", seed, "-", namespaceCount.Add(1))
	sc := &scenario{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), seedEnvironment: shared, restartsSeen: shared.restarter.count.Load(), last: snapshot{},
		ours:   &side{TB: t, testNode: troupeNode, ctx: t.Context(), namespace: namespace},
		theirs: &side{TB: t, testNode: kubernetesNode, ctx: t.Context(), namespace: namespace},

		eventTransitions: map[containerEvent]*transition{},
	}
	sc.beginTransition()
	defer func() {
		if t.Failed() || *seedCount == 1 {
			t.Logf("the trace of \"make twin SEED=%d\", with the changes on Kubernetes after each step:\n%s", seed, &sc.trace)
		}
	}()
	sc.restarter.runningSeeds.Add(1)
	defer sc.restarter.runningSeeds.Add(-1)
	defer sc.allowKubeletRestart()
	defer sc.theirs.removeSeed()
	defer sc.onTroupe((*side).removeSeed)

	sc.createPod()
	for left := 2 + sc.random.IntN(9); left > 0 && !sc.deleted && !sc.finished; {
		if pickOne(sc, seedOperations...)(sc) {
			left--
		}
	}
	if sc.finished && sc.oneIn(4) {
		sc.restartAgents()
	}
	if !sc.deleted {
		sc.deletePod()
	}
	sc.removeFinalizer()
}

func (sc *scenario) oneIn(n int) bool { return sc.random.IntN(n) == 0 }

func pickOne[T any](sc *scenario, choices ...T) T { return choices[sc.random.IntN(len(choices))] }

func (sc *scenario) nextVersion() string {
	sc.version++
	return fmt.Sprint(sc.version)
}

// step adds a line to the trace, and acts on both nodes. A call of settle completes the step.
func (sc *scenario) step(description string, act func(*side)) {
	sc.blockKubeletRestart()
	fmt.Fprintf(&sc.trace, "%s %s\n", time.Now().Format(time.TimeOnly), description)
	sc.onBoth(act)
}

func (sc *scenario) onBoth(act func(*side)) {
	sc.onTroupe(act)
	act(sc.theirs)
}

func (sc *scenario) onTroupe(act func(*side)) {
	sc.restarter.troupeAPI.RLock()
	defer sc.restarter.troupeAPI.RUnlock()
	act(sc.ours)
}
