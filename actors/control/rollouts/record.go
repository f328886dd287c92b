package rollouts

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const recordType corev1.SecretType = "troupe.sh/rollout"

const recordField = "state.json"

// record is the durable state of one workload. It is stored in a Secret in kube-system because
// the workload's readers must not see Sources, with which they could test guesses of a Secret's
// content, and because tools that replace the workload must not erase Failed.
type record struct {
	Workload api.Key   `json:"workload"`
	UID      types.UID `json:"uid"`
	rollbackState
	// Sources are the digests of the ConfigMaps and Secrets as of the last restart, by "kind/name".
	Sources map[string]string `json:"sources,omitempty"`
}

// rollbackState is the part of a record that automatic rollbacks use.
type rollbackState struct {
	Template string    `json:"template,omitempty"` // digest of the pod template when it was last seen
	Since    time.Time `json:"since,omitzero"`     // when Template replaced another one

	Good *corev1.PodTemplateSpec `json:"good,omitempty"` // the last template known to work, which a rollback restores
	// Candidate has rolled out completely, at CandidateSince, but its pods may still crash.
	Candidate      *corev1.PodTemplateSpec `json:"candidate,omitempty"`
	CandidateSince time.Time               `json:"candidateSince,omitzero"`

	GoodImages      imageIDs `json:"goodImages,omitempty"`
	CandidateImages imageIDs `json:"candidateImages,omitempty"`

	Failed  []string  `json:"failed,omitempty"`  // digests of the templates that were rolled back, oldest first
	Skipped bool      `json:"skipped,omitempty"` // an event has reported that Template is not rolled back
	Last    *rollback `json:"last,omitempty"`    // in progress, or in effect
}

// rollback is the decision to replace a failed template with the good one.
type rollback struct {
	Time     time.Time `json:"time"`
	Template string    `json:"template"` // digest of the failed template
	Revision string    `json:"revision"` // the label value that identifies the failed template's pods
	Cause    string    `json:"cause"`
	Images   string    `json:"images,omitempty"`  // describes the tags that have moved, as a suffix for Cause
	Output   string    `json:"output,omitempty"`  // the failed container's last lines
	Applied  bool      `json:"applied,omitempty"` // the workload was updated
}

func recordKey(workload api.Key) api.Key {
	return api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: rollouts.RecordPrefix + digest(workload.String())[:24]}
}

// recordIn decodes the record in a stored Secret. It returns nil for any other object.
func recordIn(stored *journal.Record) *record {
	if stored == nil || stored.Key.Namespace != metav1.NamespaceSystem || !strings.HasPrefix(stored.Key.Name, rollouts.RecordPrefix) {
		return nil
	}
	secret, ok := reconcile.Object(stored).(*corev1.Secret)
	if !ok || secret.Type != recordType {
		return nil
	}
	var r record
	if err := json.Unmarshal(secret.Data[recordField], &r); err != nil {
		return nil
	}
	if recordKey(r.Workload) != stored.Key {
		return nil
	}
	return &r
}

// save returns the change that stores r in its Secret, or nothing if the Secret is up to date.
func (r *record) save(replica *journal.State) []command.Change {
	data := map[string][]byte{recordField: encode(r)}
	// The images that a rollback would return to are repeated in a field of their own, which other packages read
	// without decoding the record.
	ids := slices.Collect(maps.Values(r.GoodImages))
	ids = slices.AppendSeq(ids, maps.Values(r.CandidateImages))
	if len(ids) > 0 {
		slices.Sort(ids)
		data[rollouts.ImagesField] = []byte(strings.Join(ids, "\n"))
	}
	key := recordKey(r.Workload)
	stored := journal.MustLookup[*corev1.Secret](replica, key)
	if stored != nil && stored.Type == recordType && bytes.Equal(stored.Data[recordField], data[recordField]) {
		return nil
	}
	return reconcile.Ensure(replica, key, func(secret *corev1.Secret) { secret.Type, secret.Data = recordType, data })
}

// digest hashes the JSON form of v, which stays the same when a newer API adds optional fields.
func digest(v any) string {
	sum := sha256.Sum256(encode(v))
	return hex.EncodeToString(sum[:])
}

func encode(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Errorf("encode %T: %w", v, err))
	}
	return text
}
