package scheduler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// The ImageLocality score grows with the size of the pod's images that a node has, between these bounds.
const (
	minImageBytes = 23 << 20
	maxImageBytes = 1000 << 20 // per container
)

// imageSizes maps the nodes that have an image to its size on each.
type imageSizes map[*nodeInfo]int64

// updateImages updates s.images and s.nodeCount before ni.node is replaced. node is nil after a deletion.
func (s *state) updateImages(ni *nodeInfo, node *corev1.Node) {
	var old, current []corev1.ContainerImage
	if ni.node != nil {
		old = ni.node.Status.Images
		s.nodeCount--
	}
	if node != nil {
		current = node.Status.Images
		s.nodeCount++
	}
	if slices.EqualFunc(old, current, func(a, b corev1.ContainerImage) bool {
		return a.SizeBytes == b.SizeBytes && slices.Equal(a.Names, b.Names)
	}) {
		return
	}
	for _, image := range old {
		for _, name := range image.Names {
			delete(s.images[name], ni)
			if len(s.images[name]) == 0 {
				delete(s.images, name)
			}
		}
	}
	for _, image := range current {
		for _, name := range image.Names {
			if s.images[name] == nil {
				s.images[name] = imageSizes{}
			}
			s.images[name][ni] = image.SizeBytes
		}
	}
}

// imageLocality lists the nodes that already have each of a pod's images.
type imageLocality struct {
	images     []imageSizes
	containers int
	nodeCount  int // in the cluster
}

func (s *state) imageLocalityOf(pod *corev1.Pod) imageLocality {
	l := imageLocality{containers: len(pod.Spec.InitContainers) + len(pod.Spec.Containers), nodeCount: s.nodeCount}
	add := func(name string) {
		hasTag := strings.LastIndex(name, ":") > strings.LastIndex(name, "/")
		if !hasTag {
			name += ":latest"
		}
		if sizes := s.images[name]; sizes != nil {
			l.images = append(l.images, sizes)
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

// score scales each image by the fraction of nodes that have it, so that pods do not pile up on a few nodes.
func (l imageLocality) score(ni *nodeInfo) int {
	var sum int64
	for _, sizes := range l.images {
		fractionOfNodes := float64(len(sizes)) / float64(l.nodeCount)
		sum += int64(float64(sizes[ni]) * fractionOfNodes)
	}
	highest := maxImageBytes * int64(l.containers)
	clamped := min(max(sum, minImageBytes), highest)
	return int(maxNodeScore * (clamped - minImageBytes) / (highest - minImageBytes))
}
