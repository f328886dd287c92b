package mounter

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

// pods is the set of pods that need volumes. It is stored in files that last as long as the mounts, because a
// restarted volume manager unmounts every volume that no pod needs.
type pods struct {
	settings external.Settings

	mu       sync.Mutex
	all      map[types.UID]record
	warnings map[types.UID]string
}

// record is the content of a pod's file: the pod, and its mounted volumes by name.
type record struct {
	Pod    *corev1.Pod
	Mounts map[string]external.Mount
}

func openPods(s external.Settings) (*pods, error) {
	p := &pods{settings: s, all: map[types.UID]record{}, warnings: map[types.UID]string{}}
	files, err := os.ReadDir(s.RunDir)
	for _, f := range files {
		if filepath.Ext(f.Name()) != ".json" {
			continue
		}
		var r record
		text, err := os.ReadFile(filepath.Join(s.RunDir, f.Name()))
		if err := errors.Join(err, json.Unmarshal(text, &r)); err != nil {
			return nil, fmt.Errorf("read %s in %s: %w", f.Name(), s.RunDir, err)
		}
		p.all[r.Pod.UID] = r
	}
	return p, err
}

// add records that pod needs its volumes, and returns those that are already mounted.
func (p *pods) add(pod *corev1.Pod) (map[string]external.Mount, error) {
	mkdirErr := os.MkdirAll(filepath.Join(p.settings.Dir, external.PodsDir, string(pod.UID)), 0o750)
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.all[pod.UID]
	saveErr := p.save(record{Pod: pod, Mounts: r.Mounts})
	return r.Mounts, errors.Join(mkdirErr, saveErr)
}

// update replaces a pod's record, unless the pod was dropped while its volumes were being mounted.
func (p *pods) update(r record) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, wanted := p.all[r.Pod.UID]; !wanted {
		return errors.New("the pod's volumes were unmounted meanwhile")
	}
	return p.save(r)
}

// save stores a record. The caller holds p.mu.
func (p *pods) save(r record) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	p.all[r.Pod.UID] = r
	return atomicfile.Write(p.settings.Record(r.Pod.UID), text, 0o600)
}

func (p *pods) drop(uid types.UID) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.all, uid)
	delete(p.warnings, uid)
	return os.RemoveAll(p.settings.Record(uid))
}

func (p *pods) mountedClaims() (claims []types.NamespacedName) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.all {
		for _, v := range r.Pod.Spec.Volumes {
			_, mounted := r.Mounts[v.Name]
			if claim := claimName(r.Pod, v); mounted && claim.Name != "" {
				claims = append(claims, claim)
			}
		}
	}
	return claims
}

func (p *pods) lastWarning(uid types.UID) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.warnings[uid]
}

// GetPodByUID implements volumemanager.PodManager.
func (p *pods) GetPodByUID(uid types.UID) (*corev1.Pod, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r, ok := p.all[uid]
	return r.Pod, ok
}

// GetPods implements volumemanager.PodManager.
func (p *pods) GetPods() (all []*corev1.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.all {
		all = append(all, r.Pod)
	}
	return all
}

// ShouldPodRuntimeBeRemoved implements volumemanager.PodStateProvider. A pod is dropped
// once its containers are gone.
func (p *pods) ShouldPodRuntimeBeRemoved(uid types.UID) bool {
	_, wanted := p.GetPodByUID(uid)
	return !wanted
}

// ShouldPodContainersBeTerminating implements volumemanager.PodStateProvider.
func (p *pods) ShouldPodContainersBeTerminating(uid types.UID) bool {
	return p.ShouldPodRuntimeBeRemoved(uid)
}

// events keeps the last warning about each pod, which the pod worker turns into an Event.
type events struct{ pods *pods }

// Event implements record.EventRecorder.
func (e events) Event(about runtime.Object, kind, _, message string) {
	e.pods.mu.Lock()
	defer e.pods.mu.Unlock()
	if p, ok := about.(*corev1.Pod); ok && kind == corev1.EventTypeWarning && e.pods.all[p.UID].Pod != nil {
		e.pods.warnings[p.UID] = message
	}
}

// Eventf implements record.EventRecorder.
func (e events) Eventf(about runtime.Object, kind, reason, format string, args ...any) {
	e.Event(about, kind, reason, fmt.Sprintf(format, args...))
}

// AnnotatedEventf implements record.EventRecorder.
func (e events) AnnotatedEventf(about runtime.Object, _ map[string]string, kind, reason, format string, args ...any) {
	e.Eventf(about, kind, reason, format, args...)
}
