package nodehealth

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/route"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// node returns a server whose Ready condition last changed age ago.
func node(name string, ready corev1.ConditionStatus, age time.Duration) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{api.PodNetworkLabel: api.PodNetworkDirect}, Annotations: map[string]string{api.JournalAnnotation: name}},
		Spec:       corev1.NodeSpec{PodCIDR: "10.244.0.0/24"},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready, LastTransitionTime: metav1.NewTime(now.Add(-age))}}},
	}
}

// codes joins the codes of the reasons. "!" follows each that is a warning or worse.
func codes(all ...*messages.Reason) (text string) {
	for _, r := range all {
		if text += r.GetCode(); r.GetSeverity() >= messages.Severity_SEVERITY_WARNING {
			text += "!"
		}
	}
	return text
}

// Each health check is called on both sides of its threshold. An empty result means that it reports nothing.
func TestThresholds(t *testing.T) {
	certificate := func(left time.Duration) *x509.Certificate {
		return &x509.Certificate{NotBefore: now.Add(left - day), NotAfter: now.Add(left)}
	}
	ca := func(left time.Duration) *pki.PublicCA { return &pki.PublicCA{Certificate: certificate(left)} }
	rotation := func(age time.Duration) string {
		return codes(CA(&pki.CAState{Signer: ca(999 * day), Previous: ca(999 * day), Switched: now.Add(-age)}, now)...)
	}
	voter := func(ready corev1.ConditionStatus, lagging time.Duration) string {
		return codes(LaggingVoters([]raftlog.Server{{ID: "a", Voter: true, StableSince: now.Add(-lagging)}}, []*corev1.Node{node("a", ready, day)}, now)...)
	}
	// streak records the results of an operation, minStreak apart, and checks it at now+age.
	streak := func(age time.Duration, results ...error) string {
		var s Streak
		for i, err := range results {
			_ = s.Record(err, now.Add(time.Duration(i-len(results))*minStreak))
		}
		return codes(s.Reason("rules", "Failed", now.Add(age)))
	}
	err := errors.New("no memory")
	suspended := supervise.Status{Path: "node/pods/a", Kind: "node/pods/*", LastFailureAt: now, RetryAt: now.Add(time.Minute)}
	// A disk is reported below 12.5% free (at most 12.5 GiB), or 5% of its inodes. The journal, the Raft datastore,
	// needs 5% free; Journal's boolean means stalled. A Ready node's voter may lag for 30 s. A one-day certificate is
	// due with 8 hours left, and overdue with 6. A CA is reported 90 days before its expiry, and a credential 7 days.
	// An unfinished rotation becomes a warning after 30 days. An expired credential is not reported. Failures are
	// reported once they span minStreak, until streakExpiry after the last.
	for name, c := range map[string]struct{ got, want string }{
		"a disk at 85%":           {codes(Disk{Size: 1000, Free: 150}.Reason()), ""},
		"a disk at 88%":           {codes(Disk{Size: 1000, Free: 120}.Reason()), "DataDiskFull!"},
		"a large disk at 95%":     {codes(Disk{Size: 1000 << 30, Free: 50 << 30}.Reason()), ""},
		"few inodes":              {codes(Disk{Size: 1000, Free: 900, Inodes: 100, FreeInodes: 4}.Reason()), "DataDiskFull!"},
		"a working journal":       {codes(Journal("a", false, Disk{Size: 1000, Free: 60})), ""},
		"a full journal":          {codes(Journal("a", false, Disk{Size: 1000, Free: 40})), "JournalFull!"},
		"a stalled journal":       {codes(Journal("a", true, Disk{})), "JournalStalled!"},
		"a lagging voter":         {voter(corev1.ConditionTrue, time.Minute), "VoterLagging!"},
		"a restarting voter":      {voter(corev1.ConditionTrue, time.Second), ""},
		"a lost voter":            {voter(corev1.ConditionUnknown, time.Minute), ""},
		"a due renewal":           {codes(NodeCertificate("a", certificate(7*time.Hour), now)), ""},
		"an overdue renewal":      {codes(NodeCertificate("a", certificate(5*time.Hour), now)), "RenewalOverdue!"},
		"a valid CA":              {codes(CA(&pki.CAState{Signer: ca(91 * day)}, now)...), ""},
		"an expiring CA":          {codes(CA(&pki.CAState{Signer: ca(89 * day)}, now)...), "CAExpiring!"},
		"a recent rotation":       {rotation(day), "CARotationUnfinished"},
		"a forgotten rotation":    {rotation(31 * day), "CARotationUnfinished!"},
		"credentials":             {codes(Credentials(map[string]time.Time{"a": now.Add(day), "b": now.Add(-day), "c": now.Add(8 * day)}, now)...), "CredentialExpiring!"},
		"single failed writes":    {streak(0, err, nil, err), ""},
		"lasting failures":        {streak(0, err, err), "Failed!"},
		"a recovery":              {streak(0, err, err, nil), ""},
		"an abandoned write":      {streak(streakExpiry, err, err), ""},
		"failed actors of a kind": {codes(FailedActors([]supervise.Status{suspended, suspended})...), "ActorFailed!"},
		"a restarted actor":       {codes(FailedActors([]supervise.Status{{Path: "host/dns", LastFailureAt: now}})...), ""},
		"a reached peer":          {codes(explainProbe("a", "b", route.Probe{Link: "eth0", Reached: true})), ""},
	} {
		if c.got != c.want {
			t.Errorf("%s: %q, want %q", name, c.got, c.want)
		}
	}
}

// A node probes only peersPerCall other nodes at a time, plus those that failed before (n7). Three calls must cover all
// nodes except itself, the new one and the unreachable one.
func TestPeersTakeTurns(t *testing.T) {
	nodes := []*corev1.Node{node("joined", corev1.ConditionTrue, time.Second), node("lost", corev1.ConditionUnknown, day)}
	for i := range 3 * peersPerCall {
		nodes = append(nodes, node(fmt.Sprint("n", i), corev1.ConditionTrue, day))
	}
	nodes[0].CreationTimestamp = metav1.NewTime(now)
	nodes[1].Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable}}
	nodes[3].Status = corev1.NodeStatus{} // as a worker node sees it
	p, probed := &Peers{Node: "n0", failing: map[string]bool{"n7": true}}, map[string]bool{}
	for range 3 {
		selected := p.selectPeers(nodes, now)
		if len(selected) != peersPerCall+1 || !slices.ContainsFunc(selected, func(p peer) bool { return p.name == "n7" }) {
			t.Errorf("selected %v, want n7 and peersPerCall others", selected)
		}
		for _, to := range selected {
			probed[to.name] = true
		}
	}
	if len(probed) != 3*peersPerCall-1 || probed["joined"] || probed["lost"] || probed["n0"] {
		t.Errorf("probed %v, want all nodes except n0, joined and lost", probed)
	}
	if selected := (&Peers{Node: "joined"}).selectPeers(nodes, now); selected != nil {
		t.Errorf("a new node selected %v", selected)
	}
}
