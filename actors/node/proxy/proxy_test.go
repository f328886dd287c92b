package proxy_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/proxy"
	"github.com/troupe-sh/troupe/actors/node/servicerules"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The proxy actor does kube-proxy's job: it keeps an nftables table, here a fake, in sync with Services and
// EndpointSlices. One child actor per Service computes the rules. Before a pod is stopped, its worker sends
// pod.Withdraw, and gets pod.Withdrawn once no rule leads to the pod. A slot is the map entry of one backend.

var env = ruleset.Env{
	Node: "n1", ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"), ClusterCIDR: netip.MustParsePrefix("10.64.0.0/10"),
}

// objects fakes the feed, the node's list and watch of API objects.
type objects struct {
	mu        sync.Mutex
	seq       uint64
	all       map[api.Key]api.Object
	log       []feed.ObjectChange
	followers map[*follower]bool
}

type follower struct {
	of   *objects
	next int
	wake func()
	gone bool // it has missed changes

	resources []string
}

func newObjects() *objects {
	return &objects{all: map[api.Key]api.Object{}, followers: map[*follower]bool{}}
}

func (o *objects) All(resources ...string) ([]api.Object, uint64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var all []api.Object
	for _, key := range slices.SortedFunc(maps.Keys(o.all), api.Key.Compare) {
		if slices.Contains(resources, key.Resource) {
			all = append(all, o.all[key])
		}
	}
	return all, o.seq, nil
}

func (o *objects) Follow(from uint64, wake func(), resources ...string) feed.Follower {
	o.mu.Lock()
	f := &follower{of: o, wake: wake, resources: resources}
	for f.next < len(o.log) && o.log[f.next].Seq <= from {
		f.next++
	}
	o.followers[f] = true
	o.mu.Unlock()
	wake()
	return f
}

func (f *follower) Next(most int) ([]feed.ObjectChange, bool, error) {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	if f.gone {
		return nil, false, journal.ErrGone
	}
	out := f.of.log[f.next:min(len(f.of.log), f.next+most)]
	f.next += len(out)
	unwatched := func(c feed.ObjectChange) bool { return !slices.Contains(f.resources, c.Key.Resource) }
	return slices.DeleteFunc(slices.Clone(out), unwatched), len(out) == most, nil
}

func (f *follower) Close() {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	delete(f.of.followers, f)
}

// put stores an object, or deletes it if kept is false.
func (o *objects) put(object api.Object, kept bool) {
	o.mu.Lock()
	o.seq++
	c := feed.ObjectChange{Key: api.KeyOf(object), Seq: o.seq}
	if kept {
		c.Object = object
		o.all[c.Key] = object
	} else {
		delete(o.all, c.Key)
	}
	o.log = append(o.log, c)
	var wakes []func()
	for f := range o.followers {
		wakes = append(wakes, f.wake)
	}
	o.mu.Unlock()
	for _, wake := range wakes {
		wake()
	}
}

// whileDisconnected hides the changes of change from the watches, which must then list the objects again.
func (o *objects) whileDisconnected(change func()) {
	o.mu.Lock()
	followers := o.followers
	o.followers = map[*follower]bool{}
	for f := range followers {
		f.gone = true
	}
	o.mu.Unlock()
	change()
	for f := range followers {
		f.wake()
	}
}

// wanted formats the desired table. It omits slots, which depend on earlier changes.
func (o *objects) wanted() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	var out []string
	for _, object := range o.all {
		s, ok := object.(*corev1.Service)
		if !ok {
			continue
		}
		var of []*discoveryv1.EndpointSlice
		for _, other := range o.all {
			if e, ok := other.(*discoveryv1.EndpointSlice); ok && e.Namespace == s.Namespace && e.Labels[discoveryv1.LabelServiceName] == s.Name {
				of = append(of, e)
			}
		}
		for _, p := range ruleset.Compute(s, of, env.Node, "").Ports {
			var backends []string
			for _, e := range p.Any {
				backends = append(backends, e.Addr.String())
			}
			slices.Sort(backends)
			out = append(out, fmt.Sprint(p.Fronts[0].Addr, " → ", backends))
		}
	}
	slices.Sort(out)
	return out
}

// formatTable formats an actual table as wanted does.
func formatTable(r ruleset.Rules) []string {
	var out []string
	for k, v := range r.Elements {
		if k.Map != ruleset.Services {
			continue
		}
		backends := []string{}
		for _, rule := range r.Chains[v.Chain].Rules {
			for _, s := range rule.Do {
				if p, ok := s.(ruleset.Pick); ok {
					for i := range p.Of {
						slot := ruleset.Key{Map: ruleset.Slots, Mark: (p.First + i) & ruleset.SlotMask}
						backends = append(backends, r.Elements[slot].Backend.Addr.String())
					}
				}
			}
		}
		slices.Sort(backends)
		out = append(out, fmt.Sprint(k.Addr, " → ", backends))
	}
	slices.Sort(out)
	return out
}

// service returns the Service sN with the cluster IP 10.96.0.(20+n).
func service(n int) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("s", n)},
		Spec: corev1.ServiceSpec{
			ClusterIP: fmt.Sprint("10.96.0.", 20+n), Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}},
		},
	}
}

// slice returns an EndpointSlice of Service n with the numbered pods.
func slice(n int, pods ...int) *discoveryv1.EndpointSlice {
	tcp := corev1.ProtocolTCP
	s := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: fmt.Sprintf("s%d-x", n), Labels: map[string]string{discoveryv1.LabelServiceName: fmt.Sprint("s", n)},
		},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new(""), Port: new(int32(8080)), Protocol: &tcp}},
	}
	for _, p := range pods {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprint("10.64.0.", p)}, NodeName: new(env.Node),
			TargetRef: &corev1.ObjectReference{Kind: "Pod", UID: uid(p)},
		})
	}
	return s
}

// terminating returns s with all endpoints terminating.
func terminating(s *discoveryv1.EndpointSlice) *discoveryv1.EndpointSlice {
	for i := range s.Endpoints {
		s.Endpoints[i].Conditions = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(true), Terminating: new(true)}
	}
	return s
}

func uid(n int) types.UID { return types.UID(fmt.Sprint("u", n)) }

type world struct {
	*actortest.Kit
	t       *testing.T
	objects *objects
	table   *fake.Table
	config  *proxy.Config // until it starts
}

// run runs the actor; children are made by producer, or servicerules'.
func run(t *testing.T, producer actor.Producer, body func(w *world)) {
	t.Helper()
	runOn(t, newObjects(), fake.New(), producer, body)
}

func runOn(t *testing.T, objects *objects, table *fake.Table, producer actor.Producer, body func(w *world)) {
	t.Helper()
	var c proxy.Config
	w := &world{t: t, objects: objects, table: table, config: &c}
	actortest.Run(t, func() actor.Actor { return proxy.New(c)() }, func(k *actortest.Kit) {
		w.Kit = k
		if producer == nil {
			producer = servicerules.New(env.Node)
		}
		c = proxy.Config{
			Kernel: mailbox.Real(), Log: k.Log(), Feed: w.objects, Table: w.table, Env: env, Service: producer,
		}
		k.Play("asker", nil)
		body(w)
	})
}

func (w *world) put(o api.Object) { w.t.Helper(); w.objects.put(o, true); w.Advance(0) }

func (w *world) remove(o api.Object) { w.t.Helper(); w.objects.put(o, false); w.Advance(0) }

// upToDate reports whether the table has the desired rules.
func (w *world) upToDate() bool {
	return slices.Equal(formatTable(w.table.Rules()), w.objects.wanted())
}

// expectUpToDate fails the test unless the table has the desired rules.
func (w *world) expectUpToDate() {
	w.t.Helper()
	got, want := formatTable(w.table.Rules()), w.objects.wanted()
	if !slices.Equal(got, want) {
		w.t.Errorf("the table has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (w *world) children() (names []string) {
	for _, a := range w.Actors() {
		if name, ok := strings.CutPrefix(a.Path, actortest.Path+"/"); ok {
			names = append(names, name)
		}
	}
	return names
}

func TestTheTableFollowsServices(t *testing.T) {
	run(t, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1, 2), true)
		w.Start()
		w.expectUpToDate()
		for _, step := range []func(){
			func() { w.put(service(2)) },
			func() { w.put(slice(2, 3)) },
			func() { w.put(slice(1, 2)) },
			func() { w.put(slice(3, 4, 5)) }, // its service is not there yet
			func() { w.put(service(3)) },
			func() { w.remove(slice(2)) },
			func() { w.remove(service(1)) },
			func() { w.remove(slice(1)) },
			func() { w.remove(service(3)); w.put(service(3)) },
			func() { w.objects.put(service(3), false); w.put(service(3)) },
			func() {
				moved := slice(3, 4)
				moved.Labels[discoveryv1.LabelServiceName] = "s2"
				w.put(moved)
			},
		} {
			step()
			w.expectUpToDate()
		}
		if got, want := w.children(), []string{"default.s2", "default.s3"}; !slices.Equal(got, want) {
			t.Errorf("actors %v, want %v", got, want)
		}
	})
}

// A rate counts the connections since the previous query. A query within 3 s repeats the last result, and a sample that
// is older than five minutes is discarded.
func TestConnectionRates(t *testing.T) {
	run(t, nil, func(w *world) {
		w.put(service(1))
		w.put(slice(1, 1, 2))
		w.put(service(2))
		w.put(slice(2, 3))
		ask := func() map[string]netproxy.Rate {
			return w.Ask(netproxy.AskConnections{Services: []string{"default/s1", "default/s2", "default/none"}}).(netproxy.Connections).Of
		}
		front := ruleset.Key{Map: ruleset.Services, Addr: ruleset.Addr{10, 96, 0, 21}, Proto: ruleset.TCP, Port: 80}
		connect := func(n int) {
			for range n {
				w.table.Connect(front)
			}
		}
		connect(5) // before the first query
		if r := ask(); len(r) != 0 {
			t.Errorf("at first: %v, want none", r)
		}
		connect(7)
		w.Advance(10 * time.Second)
		want := map[string]netproxy.Rate{"default/s1": {Opened: 7, Over: 10 * time.Second}, "default/s2": {Over: 10 * time.Second}}
		if r := ask(); !maps.Equal(r, want) {
			t.Errorf("%v, want %v", r, want)
		}
		connect(1)
		if r := ask(); !maps.Equal(r, want) {
			t.Errorf("right after: %v, want %v", r, want)
		}
		w.put(slice(1, 1, 2, 4)) // resets its chain's counter
		connect(2)
		w.Advance(10 * time.Second)
		if r := ask()["default/s1"]; r.Opened != 2 {
			t.Errorf("after a change: %v", r)
		}
		w.Advance(time.Hour)
		if r := ask(); len(r) != 0 {
			t.Errorf("after an hour without queries: %v, want none", r)
		}
	})
}

func TestChangesThatWaitAreOneTransaction(t *testing.T) {
	run(t, nil, func(w *world) {
		for n := range 20 {
			w.objects.put(service(n), true)
			w.objects.put(slice(n, n), true)
		}
		w.Start()
		if got := w.table.Changes(); got != 1 {
			t.Errorf("%d transactions for what was there, want 1", got)
		}
		w.expectUpToDate()
	})
}

// withdrawn returns the pods for which the requester has received pod.Withdrawn.
func (w *world) withdrawn() (out []types.UID) {
	for _, m := range w.Messages("asker") {
		out = append(out, m.(pod.Withdrawn).UID)
	}
	return out
}

func (w *world) withdraw(n int) { w.t.Helper(); w.TellFrom("asker", pod.Withdraw{UID: uid(n)}) }

func TestAPodIsWithdrawnOnceNoRuleLeadsToIt(t *testing.T) {
	run(t, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1, 2), true)
		w.objects.put(service(2), true)
		w.objects.put(slice(2, 1), true)
		w.Start()
		w.withdraw(9)
		if got := w.withdrawn(); !slices.Equal(got, []types.UID{uid(9)}) {
			t.Errorf("withdrawn: %v, want the one that no service has", got)
		}
		w.withdraw(1)
		w.put(slice(1, 2))
		if got := w.withdrawn(); got != nil {
			t.Errorf("withdrawn: %v while a service has it", got)
		}
		w.table.Fail(errors.New("no memory"))
		w.put(slice(2))
		if got := w.withdrawn(); got != nil {
			t.Errorf("withdrawn: %v before the kernel was updated", got)
		}
		w.table.Fail(nil)
		w.Advance(time.Second)
		w.expectUpToDate()
		if got, want := w.withdrawn(), []types.UID{uid(1)}; !slices.Equal(got, want) {
			t.Errorf("withdrawn: %v, want %v", got, want)
		}
	})
}

// A pod that is in no Service does not wait. Others is the time that other nodes get to update their rules.
func TestWithdrawalWaitsForOtherNodes(t *testing.T) {
	run(t, nil, func(w *world) {
		w.config.Others = time.Second
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1, 2), true)
		w.Start()
		w.withdraw(9)
		w.withdraw(1)
		w.put(slice(1, 2))
		w.expectUpToDate()
		w.Advance(999 * time.Millisecond)
		if got, want := w.withdrawn(), []types.UID{uid(9)}; !slices.Equal(got, want) {
			t.Errorf("withdrawn: %v before the others had their time, want %v", got, want)
		}
		w.Advance(time.Millisecond)
		if got, want := w.withdrawn(), []types.UID{uid(1)}; !slices.Equal(got, want) {
			t.Errorf("withdrawn: %v, want %v", got, want)
		}
	})
}

// The rules keep such an endpoint, so waiting would not help.
func TestTheLastTerminatingEndpointCountsAsWithdrawn(t *testing.T) {
	run(t, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1), true)
		w.withdraw(1)
		if got := w.withdrawn(); got != nil {
			t.Errorf("withdrawn: %v", got)
		}
		w.put(terminating(slice(1, 1)))
		w.expectUpToDate()
		if got, want := w.withdrawn(), []types.UID{uid(1)}; !slices.Equal(got, want) {
			t.Errorf("withdrawn: %v, want %v", got, want)
		}
	})
}

// No rule routes to such a pod. An existing chain's tag claims every slot, so none is left for the Service.
func TestAPodBehindAPortWithoutSlotsIsWithdrawn(t *testing.T) {
	table := fake.New()
	table.Edit(func(r *ruleset.Rules) {
		for _, h := range []ruleset.Hook{ruleset.Prerouting, ruleset.Output, ruleset.Postrouting} {
			r.Chains[h.String()] = ruleset.Chain{Hook: h}
		}
		r.Chains["any-other"] = ruleset.Chain{Rules: []ruleset.Rule{{Tag: fmt.Sprintf("x 0/%d", ruleset.SlotMask+1)}}} // all that there are
	})
	runOn(t, newObjects(), table, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1), true)
		w.Start()
		w.withdraw(1)
		if got, want := w.withdrawn(), []types.UID{uid(1)}; !slices.Equal(got, want) {
			t.Errorf("withdrawn: %v, want %v", got, want)
		}
	})
}

// The repair takes at most a second.
func TestExternalChangesAreRepaired(t *testing.T) {
	run(t, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1, 2), true)
		w.Start()
		for _, edit := range []func(r *ruleset.Rules){
			func(r *ruleset.Rules) { *r = ruleset.NewRules() },
			func(r *ruleset.Rules) { clear(r.Elements) },
			func(r *ruleset.Rules) { r.Chains["services"] = ruleset.Chain{} },
		} {
			before := len(w.table.Flows())
			w.table.Edit(edit)
			w.Advance(time.Second)
			w.expectUpToDate()
			if got := w.table.Flows()[before:]; !slices.Contains(got, ruleset.Flow{Astray: env.ServiceCIDR}) {
				t.Errorf("deleted the conntrack entries %v, want the untranslated ones to the service range", got)
			}
			// The rules look up Service addresses, node ports and all-ports Services, and refuse the rest of the Service range.
			if got := len(w.table.Rules().Chains["services"].Rules); got != 4 {
				t.Errorf("%d rules lead to services, want 4", got)
			}
		}
		// Services change just after another process has flushed the table.
		w.table.Edit(func(r *ruleset.Rules) { *r = ruleset.NewRules() })
		w.put(slice(1, 2))
		w.expectUpToDate()
		w.Advance(time.Second)
		w.expectUpToDate()
	})
}

// This holds for a Service's actor and for the proxy.
func TestPanicsTouchNoRule(t *testing.T) {
	run(t, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1, 2), true)
		w.objects.put(service(2), true)
		w.Start()
		before, n := w.table.Rules().String(), w.table.Changes()
		w.CrashAt(actortest.Path + "/default.s1")
		w.Crash()
		if got := w.table.Changes(); got != n || w.table.Rules().String() != before {
			t.Errorf("%d changes, before %d", got, n)
		}
		w.put(slice(1, 2))
		w.put(slice(2, 7))
		w.expectUpToDate()
		w.CrashAt(actortest.Path + "/default.s2")
		w.put(slice(2, 8))
		w.expectUpToDate()
	})
}

// This also holds at startup. The actor of s1 never returns its rules, and the proxy waits at most 5 s for them.
func TestAFailingServiceBlocksNoOther(t *testing.T) {
	mute := func() actor.Actor {
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *actor.Started:
				ctx.Request(ctx.Parent(), netproxy.Hello{})
			case netproxy.Work:
				if m.Service.Name != "s1" {
					ctx.Request(ctx.Parent(), netproxy.Computed{Number: m.Number, Rules: ruleset.Compute(m.Service, m.Slices, env.Node, "")})
				}
			}
		})
	}
	run(t, mute, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(service(2), true)
		w.objects.put(slice(2, 1), true)
		w.Start()
		w.Advance(10 * time.Second)
		if got, want := formatTable(w.table.Rules()), []string{"10.96.0.22 → [10.64.0.1]"}; !slices.Equal(got, want) {
			t.Errorf("the table has %v, want %v", got, want)
		}
		w.put(slice(2, 1, 3))
		if got, want := formatTable(w.table.Rules()), []string{"10.96.0.22 → [10.64.0.1 10.64.0.3]"}; !slices.Equal(got, want) {
			t.Errorf("the table has %v, want %v", got, want)
		}
	})
}

func TestChangesWhileTheAgentIsDownAreApplied(t *testing.T) {
	old := newObjects()
	table := fake.New()
	runOn(t, old, table, nil, func(w *world) {
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1), true)
		w.objects.put(service(2), true)
		w.Start()
	})
	old.put(service(2), false)
	old.put(slice(1, 4), true)
	runOn(t, old, table, nil, func(w *world) {
		w.Start()
		w.expectUpToDate()
	})
}

// The table ends up with the desired rules, and no pod is reported as withdrawn too early.
func TestTheTableConvergesAfterRandomFaults(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	for range 20 {
		run(t, nil, func(w *world) {
			leads := func(n int) bool {
				for _, line := range formatTable(w.table.Rules()) {
					if strings.Contains(line+" ", fmt.Sprintf("10.64.0.%d]", n)) || strings.Contains(line, fmt.Sprintf("10.64.0.%d ", n)) {
						return true
					}
				}
				return false
			}
			w.Start()
			failing, crashes := false, 0
			for range 60 {
				n := r.IntN(4)
				var pods []int
				for range r.IntN(4) {
					pods = append(pods, 1+r.IntN(6))
				}
				slices.Sort(pods)
				pods = slices.Compact(pods)
				switch r.IntN(12) {
				case 0, 1, 2:
					w.objects.put(service(n), true)
				case 3, 4, 5:
					w.objects.put(slice(n, pods...), true)
				case 6:
					w.objects.put(service(n), false)
				case 7:
					w.objects.put(slice(n), false)
				case 8:
					w.table.Edit(func(r *ruleset.Rules) { *r = ruleset.NewRules() })
				case 9:
					failing = !failing
					w.table.Fail(map[bool]error{true: errors.New("no memory")}[failing])
				case 10:
					if crashes++; crashes < 5 { // the restart limit
						w.Crash()
					}
				case 11:
					w.withdraw(1 + r.IntN(6))
				}
				if r.IntN(2) == 0 {
					w.Advance(time.Duration(r.IntN(500)) * time.Millisecond)
				}
				for _, u := range w.withdrawn() {
					var n int
					if _, err := fmt.Sscanf(string(u), "u%d", &n); err != nil {
						t.Fatal(err)
					}
					if !failing && leads(n) && w.upToDate() {
						t.Errorf("pod %d was withdrawn while a rule leads to it", n)
					}
				}
			}
			w.table.Fail(nil)
			w.Advance(time.Minute)
			w.expectUpToDate()
		})
	}
}

// expectFronts checks the addresses and ports that the table forwards. 0.0.0.0 is a node port.
func (w *world) expectFronts(want string) {
	w.t.Helper()
	var fronts []string
	for k := range w.table.Rules().Elements {
		if k.Map == ruleset.Services || k.Map == ruleset.NodePorts {
			fronts = append(fronts, netip.AddrPortFrom(k.Addr.IP(), k.Port).String())
		}
	}
	slices.Sort(fronts)
	if got := strings.Join(fronts, " "); got != want {
		w.t.Errorf("forwarded: %s, want %s", got, want)
	}
}

func nodeReserving(name, reserved string) *corev1.Node {
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{api.ReservedAnnotation: reserved}}}
}

// exposed gives s the node port 30080 and external IPs.
func exposed(s *corev1.Service, externalIPs ...string) *corev1.Service {
	s.Spec.Type, s.Spec.Ports[0].NodePort, s.Spec.ExternalIPs = corev1.ServiceTypeNodePort, 30080, externalIPs
	return s
}

// Nodes report their hosts' listeners and the cluster's own endpoints, which no Service may capture.
func TestReservedEndpointsAreNotForwarded(t *testing.T) {
	run(t, nil, func(w *world) {
		other := nodeReserving("n2", `{"addresses": ["192.0.2.2"], "tcp": ["0.0.0.0:80", "0.0.0.0:30080"]}`)
		w.objects.put(exposed(service(1), "192.0.2.2", "192.0.2.9"), true)
		w.objects.put(other, true)
		w.Start()
		w.expectFronts("0.0.0.0:30080 10.96.0.21:80 192.0.2.9:80")

		w.put(nodeReserving("n1", `{"tcp": ["0.0.0.0:30080"], "cluster": ["192.0.2.9:80"]}`))
		w.expectFronts("10.96.0.21:80")
		w.put(slice(1, 1)) // a change that concerns no node
		w.expectFronts("10.96.0.21:80")
		w.remove(other)
		w.expectFronts("10.96.0.21:80 192.0.2.2:80")
	})
}

func TestTheIngressTakesItsPortFromAnExistingService(t *testing.T) {
	run(t, nil, func(w *world) {
		s := exposed(service(1))
		s.Spec.Ports[0].NodePort = 8080
		w.put(s)
		w.expectFronts("0.0.0.0:8080 10.96.0.21:80")
		w.put(&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: ingressnet.Service.Namespace, Name: ingressnet.Service.Name, Labels: ingressnet.Labels()},
			Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{{Port: 8080}}},
		})
		w.expectFronts("10.96.0.21:80")
	})
}

func TestDeletionsThatTheWatchMissedAreApplied(t *testing.T) {
	run(t, nil, func(w *world) {
		node := nodeReserving("n2", `{"cluster": ["192.0.2.9:80"]}`)
		for _, o := range []api.Object{node, exposed(service(1), "192.0.2.9"), service(2), slice(1, 1)} {
			w.put(o)
		}
		w.expectFronts("0.0.0.0:30080 10.96.0.21:80 10.96.0.22:80")
		w.objects.whileDisconnected(func() {
			for _, o := range []api.Object{node, service(2), slice(1)} {
				w.objects.put(o, false)
			}
		})
		w.Advance(0)
		w.expectFronts("0.0.0.0:30080 10.96.0.21:80 192.0.2.9:80")
		if got := fmt.Sprint(formatTable(w.table.Rules())); strings.Contains(got, "10.64.0.1") {
			t.Errorf("the table has %s, want no rule for the deleted EndpointSlice", got)
		}
	})
}

// The hints assign pod 1 to the zone a, and pod 2 to the zone b.
func TestZoneHintsFollowTheNodesLabel(t *testing.T) {
	run(t, nil, func(w *world) {
		hinted := slice(1, 1, 2)
		for i, zone := range []string{"a", "b"} {
			hinted.Endpoints[i].Hints = &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: zone}}}
		}
		w.put(service(1))
		w.put(hinted)
		for _, step := range []struct{ node, zone, want string }{
			{"n2", "a", "[10.64.0.1 10.64.0.2]"}, {env.Node, "a", "[10.64.0.1]"}, {env.Node, "b", "[10.64.0.2]"},
		} {
			w.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: step.node, Labels: map[string]string{corev1.LabelTopologyZone: step.zone}}})
			if got := formatTable(w.table.Rules()); !slices.Equal(got, []string{"10.96.0.21 → " + step.want}) {
				t.Errorf("with %s in zone %s, the table has %v, want %s", step.node, step.zone, got, step.want)
			}
		}
	})
}

// An exposed Service depends on the nodes' ports, but neither on other Services nor on a Node's other fields.
func TestAChangeRecomputesOnlyItsOwnService(t *testing.T) {
	var computed atomic.Int32
	counting := func() actor.Actor {
		rules := servicerules.New(env.Node)()
		return actor.ReceiveFunc(func(ctx actor.Context) {
			if _, ok := ctx.Message().(netproxy.Work); ok {
				computed.Add(1)
			}
			rules.Receive(ctx)
		})
	}
	run(t, counting, func(w *world) {
		w.put(exposed(service(1), "192.0.2.9"))
		w.put(service(2))
		node := nodeReserving("n2", `{"tcp": ["0.0.0.0:22"]}`)
		w.put(node)
		computed.Store(0)
		w.put(node)
		w.put(slice(2, 1))
		if got := computed.Load(); got != 1 {
			t.Errorf("%d Services were recomputed, want 1", got)
		}
	})
}

// withoutConntrack is a table that cannot delete conntrack entries.
type withoutConntrack struct{ *fake.Table }

func (withoutConntrack) Cut(context.Context, []ruleset.Flow) error { return errors.New("no conntrack") }

func TestAConntrackErrorIsLoggedAndDelaysNoPod(t *testing.T) {
	var log strings.Builder
	run(t, nil, func(w *world) {
		w.config.Table, w.config.Log = withoutConntrack{w.table}, slog.New(slog.NewTextHandler(&log, nil))
		w.put(service(1))
		w.put(slice(1, 1, 2))
		w.withdraw(1)
		w.put(slice(1, 2))
		w.expectWithdrawn("without conntrack", uid(1))
	})
	if !strings.Contains(log.String(), "no conntrack") {
		t.Errorf("the log lacks the error:\n%s", &log)
	}
}

func TestOnlyAnExternalChangeOfTheRulesIsLogged(t *testing.T) {
	var log strings.Builder
	run(t, nil, func(w *world) {
		w.config.Log = slog.New(slog.NewTextHandler(&log, nil))
		w.put(service(1))
		for _, edit := range []func(*ruleset.Rules){func(*ruleset.Rules) {}, func(r *ruleset.Rules) { clear(r.Elements) }} {
			w.table.Edit(edit)
			w.Advance(time.Second)
		}
	})
	if n := strings.Count(log.String(), "another process changed"); n != 1 {
		t.Errorf("got %d warnings, want 1:\n%s", n, &log)
	}
}
