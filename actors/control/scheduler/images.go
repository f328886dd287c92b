package scheduler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// A machine gets points for the bytes that a pod need not pull there, between these.
const (
	fewBytes  = 23 << 20
	manyBytes = 1000 << 20 // for each container
)

// holders are the machines that have an image, with its size there.
type holders map[*machine]int64

// seeImages takes in which a machine has now; node may be nil.
func (s *state) seeImages(m *machine, node *corev1.Node) {
	var was, is []corev1.ContainerImage
	if m.node != nil {
		was, s.nodes = m.node.Status.Images, s.nodes-1
	}
	if node != nil {
		is, s.nodes = node.Status.Images, s.nodes+1
	}
	if slices.EqualFunc(was, is, func(a, b corev1.ContainerImage) bool {
		return a.SizeBytes == b.SizeBytes && slices.Equal(a.Names, b.Names)
	}) {
		return
	}
	for _, image := range was {
		for _, name := range image.Names {
			if delete(s.images[name], m); len(s.images[name]) == 0 {
				delete(s.images, name)
			}
		}
	}
	for _, image := range is {
		for _, name := range image.Names {
			if s.images[name] == nil {
				s.images[name] = holders{}
			}
			s.images[name][m] = image.SizeBytes
		}
	}
}

// luggage is where the images of a pod are.
type luggage struct {
	images     []holders
	containers int
	nodes      int // in the cluster
}

func (s *state) luggageOf(pod *corev1.Pod) luggage {
	l := luggage{containers: len(pod.Spec.InitContainers) + len(pod.Spec.Containers), nodes: s.nodes}
	add := func(name string) {
		if strings.LastIndex(name, ":") <= strings.LastIndex(name, "/") {
			name += ":latest"
		}
		if h := s.images[name]; h != nil {
			l.images = append(l.images, h)
		}
	}
	for _, all := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range all {
			add(all[i].Image)
		}
	}
	for i := range pod.Spec.Volumes {
		if v := pod.Spec.Volumes[i].Image; v != nil {
			add(v.Reference)
		}
	}
	return l
}

// points count an image that few have for little, or all its pods would crowd there.
func (l luggage) points(m *machine) int {
	var sum int64
	for _, h := range l.images {
		sum += int64(float64(h[m]) * (float64(len(h)) / float64(l.nodes)))
	}
	most := manyBytes * int64(l.containers)
	return int(full * (min(max(sum, fewBytes), most) - fewBytes) / (most - fewBytes))
}
