package past

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/messages"
)

// deletedSearchLimit is how many changes are searched for a pod's deletion if later pods have reused its name.
const deletedSearchLimit = 200

// DeletedPod returns the final state of the last deleted pod of a name, or nil if the history has none.
func (s *Server) DeletedPod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	for _, limit := range []uint32{1, deletedSearchLimit} { // unless the name was reused, the deletion is the last change
		list, err := s.ListChanges(ctx, &messages.ListChanges{Key: &messages.ObjectKey{Resource: "pods", Namespace: namespace, Name: name}, Limit: limit, Whole: true})
		if err != nil || len(list.GetChanges()) == 0 {
			return nil, err
		}
		for _, c := range list.GetChanges() {
			if c.GetVerb() != messages.PastVerb_PAST_VERB_DELETED || len(c.GetOld()) == 0 {
				continue
			}
			pod := &corev1.Pod{}
			if err := json.Unmarshal(c.GetOld(), pod); err != nil {
				return nil, fmt.Errorf("decode pod %s/%s: %w", namespace, name, err)
			}
			return pod, nil
		}
	}
	return nil, nil
}
