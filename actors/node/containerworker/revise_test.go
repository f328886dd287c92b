package containerworker

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestAResizeEndsTheBackOff(t *testing.T) {
	s := started(t, "")
	s.restarts.streak = 5
	s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	p := object("")
	expect(t, "an unrelated update", s.revise(pod.Revise{Pod: p}, noon), "")
	p = p.DeepCopy()
	p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}
	expect(t, "more memory", s.revise(pod.Revise{Pod: p}, noon), "report, launch u1.c.1")
}

func TestAnImageThatChangesDuringTheStartIsRequested(t *testing.T) {
	s := fresh()
	s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	p := object("")
	p.Spec.Containers[0].Image = "app:2"
	s.revise(pod.Revise{Pod: p}, noon)
	s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	todo := s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	expect(t, "the old container has stopped", todo, "find app:2, wait 10s unanswered, wait 1s replaceOverdue")
}
