package pods

import (
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// survey is how the machine is looked over, for what it holds of all pods.
type survey struct {
	done     bool // once at least
	running  bool
	again    bool               // once more after this one
	failures int                // in a row
	clearing map[types.UID]bool // pods that nobody wants, and whose remains are being removed
}

// look looks the machine over.
func (s *state) look() []effect {
	if s.survey.running {
		s.survey.again = true
		return nil
	}
	s.survey.running = true
	return []effect{list{}}
}

// seen takes what the machine holds: everybody hears of his own, and what
// nobody wants is removed.
func (s *state) seen(m listed) []effect {
	s.survey.running = false
	if m.err != nil {
		s.survey.failures++
		return []effect{wait{mailbox.Pause(s.survey.failures, again, againMax), lookAgain{}}}
	}
	s.survey.done, s.survey.failures = true, 0
	found := map[types.UID]*pod.Found{}
	of := func(uid types.UID) *pod.Found {
		if found[uid] == nil {
			found[uid] = &pod.Found{}
		}
		return found[uid]
	}
	for _, c := range m.containers {
		f := of(types.UID(c.Pod.UID))
		f.Containers = append(f.Containers, c)
	}
	strays := map[types.UID][]string{}
	for _, b := range m.sandboxes {
		uid := types.UID(b.Pod.UID)
		if b.ID == string(uid) {
			of(uid).Sandbox = &b
		} else {
			of(uid)
			strays[uid] = append(strays[uid], b.ID)
		}
	}
	for _, uid := range m.files {
		of(uid)
	}
	for uid := range found {
		if e := s.entries[uid]; e != nil {
			e.judged = true // in an earlier life
		}
	}
	todo := append(s.judge(), s.regrant()...)
	maps.DeleteFunc(s.orphans, func(uid types.UID, _ *orphan) bool { return found[uid] == nil || s.entries[uid] != nil })
	for _, uid := range slices.Sorted(maps.Keys(found)) {
		if s.entries[uid] == nil {
			todo = append(todo, s.unwanted(uid, found[uid], strays[uid])...)
		} else if len(strays[uid]) > 0 {
			todo = append(todo, tidy{sandboxes: strays[uid]})
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(s.entries)) {
		e, f := s.entries[uid], pod.Found{}
		if found[uid] != nil {
			f = *found[uid]
		}
		switch {
		case !e.judged: // its worker has to wait
		case e.suspended: // its next instance would start from this list, which is outdated by then
		case e.phase == early:
			e.phase = asking // the next look is for it
		case e.phase == asking:
			todo = append(todo, s.keep(e, f)...)
		case e.phase == kept:
			todo = append(todo, tell{uid, pod.Look{Found: f}})
		}
	}
	todo = append(todo, volumes{})
	if s.survey.again {
		s.survey.again = false
		todo = append(todo, s.look()...)
	}
	return todo
}

func (s *state) unwanted(uid types.UID, f *pod.Found, strays []string) []effect {
	if s.survey.clearing[uid] {
		return nil
	}
	if todo, stopping := s.stopOrphan(uid, f); stopping {
		return todo
	}
	s.survey.clearing[uid] = true
	c := tidy{uid: uid, sandboxes: strays}
	for _, found := range f.Containers {
		c.containers = append(c.containers, found.ID)
	}
	if f.Sandbox != nil {
		c.sandboxes = append(c.sandboxes, f.Sandbox.ID)
	}
	return []effect{c}
}

// cleared: what nobody wanted is gone; what it had mounted can follow.
func (s *state) cleared(m cleared) []effect {
	delete(s.survey.clearing, m.uid)
	if m.err != nil || m.uid == "" || s.entries[m.uid] != nil {
		return nil // what is left is seen by the next look
	}
	delete(s.orphans, m.uid)
	return append(s.startPostponed(), unmount{m.uid})
}

// volumesOf takes who has volumes.
func (s *state) volumesOf(m pod.VolumesOf) []effect {
	if !s.survey.done {
		return nil // asked in this actor's earlier life; who is wanted is not known yet
	}
	var todo []effect
	for _, uid := range m.UIDs {
		if s.entries[uid] == nil && s.orphans[uid] == nil && !s.survey.clearing[uid] {
			todo = append(todo, unmount{uid})
		}
	}
	return todo
}
