//go:build integration && long

package twin

import (
	"sync"
	"sync/atomic"
	"time"
)

// A seed is one random pod of TestSeeds, with its sequence of steps. Many seeds run concurrently on the same Troupe
// node (ours) and Kubernetes node (theirs), whose behaviour is the reference.

// agentRestarter restarts Troupe's agent and kubelet under all running seeds.
//
// The agent is killed in the middle of the other seeds' steps. kubelet is killed between them, because an interrupted
// kubelet skips hooks and fails container starts at random, and would be no oracle.
//
// A restart never holds or waits for both troupeAPI and kubelet, so a seed that holds one can always get the other.
type agentRestarter struct {
	troupeAPI   sync.RWMutex // read-locked by requests that must not fail, and by comparisons until the nodes agree
	kubelet     sync.RWMutex // read-locked by incomplete steps
	count       atomic.Int64 // of the restarts that have begun
	completed   atomic.Int64
	kubeletDown atomic.Bool

	mu                         sync.Mutex // held by the seed that restarts
	runningSeeds, waitingSeeds atomic.Int64
}

// restart returns after a restart that began after the call. A restart holds up every seed, so it begins only
// once a third of them wait for it.
func (r *agentRestarter) restart(ours, theirs *side) {
	before := r.count.Load()
	r.waitingSeeds.Add(1)
	defer r.waitingSeeds.Add(-1)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count.Load() > before {
		return
	}
	for 3*r.waitingSeeds.Load() < r.runningSeeds.Load() {
		time.Sleep(100 * time.Millisecond)
	}
	r.count.Add(1)
	defer r.completed.Add(1)
	r.restartTroupe(ours)
	r.restartKubelet(theirs)
}

func (r *agentRestarter) restartTroupe(s *side) {
	r.troupeAPI.Lock()
	defer r.troupeAPI.Unlock()
	s.restartAgent(s)
}

func (r *agentRestarter) restartKubelet(s *side) {
	r.kubelet.Lock()
	defer r.kubelet.Unlock()
	r.kubeletDown.Store(true)
	defer r.kubeletDown.Store(false)
	s.restartAgent(s)
}

func (sc *scenario) restartAgents() bool {
	sc.step("restart the agent and kubelet", func(*side) {})
	sc.allowKubeletRestart()
	sc.restarter.restart(sc.ours, sc.theirs)
	sc.settle(nil)
	return true
}

func (sc *scenario) blockKubeletRestart() {
	if !sc.blocksKubeletRestart {
		sc.restarter.kubelet.RLock()
		sc.blocksKubeletRestart = true
	}
}

func (sc *scenario) allowKubeletRestart() {
	if sc.blocksKubeletRestart {
		sc.restarter.kubelet.RUnlock()
		sc.blocksKubeletRestart = false
	}
}
