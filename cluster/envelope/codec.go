package envelope

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/quantity"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// kinds maps operations to their wire format. Both the encoder and the decoder reject any other operation.
var kinds = map[command.Op]messages.ObjectChangeKind{
	command.Create: messages.ObjectChangeKind_OBJECT_CHANGE_KIND_CREATE,
	command.Update: messages.ObjectChangeKind_OBJECT_CHANGE_KIND_UPDATE,
	command.Status: messages.ObjectChangeKind_OBJECT_CHANGE_KIND_STATUS,
	command.Delete: messages.ObjectChangeKind_OBJECT_CHANGE_KIND_DELETE,
	command.Purge:  messages.ObjectChangeKind_OBJECT_CHANGE_KIND_PURGE,
}

var ops = func() map[messages.ObjectChangeKind]command.Op {
	out := map[messages.ObjectChangeKind]command.Op{}
	for op, kind := range kinds {
		out[kind] = op
	}
	return out
}()

var changesField = (&messages.CommitChanges{}).ProtoReflect().Descriptor().Fields().ByName("changes").Number()

// EncodeCommit encodes a write request to the registry, the actor that orders all writes. It returns the
// API error 413 if the result exceeds [Max].
func EncodeCommit(c *command.Commit) ([]byte, error) {
	m := &messages.CommitChanges{Id: c.ID, Actor: cmp.Or(c.Author.Actor, c.Author.User), Author: c.Author.Message()}
	for _, change := range c.Changes {
		kind, ok := kinds[change.Op]
		if !ok {
			return nil, fmt.Errorf("encode a change of %s: unknown operation %d", change.Key, change.Op)
		}
		object, version, err := encodeObject(change.Object)
		if err != nil {
			return nil, err
		}
		m.Changes = append(m.Changes, &messages.ObjectChange{
			Kind: kind, Key: encodeKey(change.Key), Object: object, ObjectVersion: version, Uid: string(change.UID), Version: change.Version,
		})
	}
	data, err := proto.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode commit %q: %w", c.ID, err)
	}
	if len(data) > Max {
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the %d changes of %s take %d bytes, and the limit for a message between nodes is %d: write fewer objects per request", len(c.Changes), m.Actor, len(data), Max))
	}
	return data, nil
}

// maxChanges is far above the size of any real commit. It bounds memory: a message of many empty changes grows
// a hundredfold when it is decoded.
const maxChanges = 10_000

// DecodeCommit is the inverse of [EncodeCommit].
func DecodeCommit(data []byte) (*command.Commit, error) {
	// Count the changes before decoding them.
	changes := 0
	for rest := data; len(rest) > 0; {
		field, _, n := protowire.ConsumeField(rest)
		if n < 0 {
			break // Unmarshal reports the error
		}
		rest = rest[n:]
		if field == changesField {
			changes++
		}
	}
	if changes > maxChanges {
		return nil, fmt.Errorf("decode a commit: %d changes exceed the limit of %d", changes, maxChanges)
	}
	var m messages.CommitChanges
	if err := proto.Unmarshal(data, &m); err != nil {
		return nil, fmt.Errorf("decode a commit: %w", err)
	}
	c := &command.Commit{ID: m.GetId(), Author: command.AuthorOf(m.GetAuthor()), Changes: make([]command.Change, len(m.GetChanges()))}
	if c.ID == "" {
		return nil, errors.New("decode a commit: missing ID")
	}
	for i, change := range m.GetChanges() {
		op, ok := ops[change.GetKind()]
		if !ok {
			return nil, fmt.Errorf("decode commit %q: change %d: unknown operation %d", c.ID, i, change.GetKind())
		}
		key := decodeKey(change.GetKey())
		kind := api.KindFor(key.Resource)
		if kind == nil && !api.IsCustom(key.Resource) { // the registry checks that the CRD exists
			return nil, fmt.Errorf("decode commit %q: change %d: unknown kind %q", c.ID, i, key.Resource)
		}
		if err := checkEncoded(kind, change.Object); err != nil {
			return nil, fmt.Errorf("decode commit %q: change %d: %w", c.ID, i, err)
		}
		object, err := decodeObject(key, change.Object, change.GetObjectVersion())
		if err != nil {
			return nil, fmt.Errorf("decode commit %q: change %d: %w", c.ID, i, err)
		}
		needsObject := op == command.Create || op == command.Update || op == command.Status
		isResultQuery := op == command.Update && object == nil // asks for the result of an earlier attempt
		if needsObject != (object != nil) && !isResultQuery {
			return nil, fmt.Errorf("decode commit %q: change %d: object present: %t, expected: %t", c.ID, i, object != nil, needsObject)
		}
		if object != nil && !keyMatches(key, object, op) {
			return nil, fmt.Errorf("decode commit %q: change %d: object %s does not match key %s", c.ID, i, api.KeyOf(object), key)
		}
		c.Changes[i] = command.Change{Op: op, Key: key, Object: object, UID: types.UID(change.GetUid()), Version: change.GetVersion()}
	}
	return c, nil
}

// checkEncoded rejects an object of the wrong kind, or with an unsafe quantity, before it is decoded.
func checkEncoded(kind *api.Kind, object []byte) error {
	if kind == nil {
		return nil // custom resources are decoded only as plain JSON
	}
	var u runtime.Unknown
	encoded, ok := bytes.CutPrefix(object, []byte("k8s\x00")) // the magic prefix of Kubernetes' protobuf encoding
	if !ok || u.Unmarshal(encoded) != nil {
		return nil // decodeObject reports the error
	}
	if actual := schema.FromAPIVersionAndKind(u.APIVersion, u.Kind); actual != kind.GroupVersionKind {
		return fmt.Errorf("object is a %s, expected %s", actual, kind.GroupVersionKind)
	}
	return quantity.Protobuf(reflect.TypeOf(kind.New()).Elem(), u.Raw)
}

// keyMatches reports whether key identifies o. They must agree, because authorization checks the key and the
// registry writes the object.
func keyMatches(key api.Key, o api.Object, op command.Op) bool {
	objectKey := api.KeyOf(o)
	if op == command.Create && objectKey.Name == "" {
		objectKey.Name = key.Name // it has a generateName
	}
	return key == objectKey
}

// EncodeCommitted encodes the registry's response. Results that do not fit in [Max] carry an error instead of
// their object.
func EncodeCommitted(c *command.Committed) []byte {
	m := &messages.ChangesCommitted{Id: c.ID, Failure: encodeFailure(c.Err)}
	size := 0
	for _, r := range c.Results {
		result := &messages.ObjectChangeResult{Failure: encodeFailure(r.Err)}
		if r.Object != nil {
			object, version, err := encodeObject(r.Object)
			if err != nil {
				result.Failure = encodeFailure(err)
			} else {
				result.Key = encodeKey(api.KeyOf(r.Object))
				result.Object = object
				result.ObjectVersion = version
			}
		}
		// 8 bytes allow for each result's framing, and 64 for the rest of the message.
		size += proto.Size(result) + 8
		if size > Max-len(c.ID)-64 {
			result = &messages.ObjectChangeResult{Failure: encodeFailure(apierrors.NewInternalError(errors.New("the change was applied, but the response is too large to send: read the object")))}
		}
		m.Results = append(m.Results, result)
	}
	return marshal(m)
}

// DecodeCommitted is the inverse of [EncodeCommitted].
func DecodeCommitted(data []byte) (*command.Committed, error) {
	var m messages.ChangesCommitted
	if err := proto.Unmarshal(data, &m); err != nil {
		return nil, fmt.Errorf("decode a commit result: %w", err)
	}
	c := &command.Committed{ID: m.GetId(), Err: decodeFailure(m.GetFailure())}
	for i, r := range m.GetResults() {
		object, err := decodeObject(decodeKey(r.GetKey()), r.Object, r.GetObjectVersion())
		if err != nil {
			return nil, fmt.Errorf("decode the result of commit %q, change %d: %w", c.ID, i, err)
		}
		c.Results = append(c.Results, command.Result{Object: object, Err: decodeFailure(r.GetFailure())})
	}
	return c, nil
}

// DecodeReached returns the sequence of [Reached].
func DecodeReached(data []byte) (uint64, error) {
	var m messages.SequenceReached
	if err := proto.Unmarshal(data, &m); err != nil {
		return 0, fmt.Errorf("decode a sequence: %w", err)
	}
	return m.GetSequence(), nil
}

// DecodeUnanswered returns the body of [Unanswered].
func DecodeUnanswered(data []byte) (*messages.RequestUnanswered, error) {
	var m messages.RequestUnanswered
	if err := proto.Unmarshal(data, &m); err != nil {
		return nil, fmt.Errorf("decode a request failure: %w", err)
	}
	return &m, nil
}

func encodeKey(k api.Key) *messages.ObjectKey {
	return &messages.ObjectKey{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name}
}

func decodeKey(k *messages.ObjectKey) api.Key {
	return api.Key{Resource: k.GetResource(), Namespace: k.GetNamespace(), Name: k.GetName()}
}

func encodeObject(o api.Object) (data []byte, version uint64, err error) {
	if o == nil {
		return nil, 0, nil
	}
	if v := o.GetResourceVersion(); v != "" {
		if version, err = strconv.ParseUint(v, 10, 64); err != nil {
			return nil, 0, fmt.Errorf("encode %s: metadata.resourceVersion: %w", api.KeyOf(o), err)
		}
	}
	data, err = api.Encode(o)
	return data, version, err
}

func decodeObject(key api.Key, data []byte, version uint64) (api.Object, error) {
	if data == nil {
		return nil, nil
	}
	o, err := api.Decode(key, data, version)
	if err == nil && version == 0 {
		o.SetResourceVersion("")
	}
	return o, err
}

func encodeFailure(err error) *messages.Failure {
	if err == nil {
		return nil
	}
	f := &messages.Failure{Reason: strings.ToValidUTF8(err.Error(), "?"), OutcomeUnknown: errors.Is(err, journal.ErrUnknownOutcome)}
	var status apierrors.APIStatus
	if errors.As(err, &status) {
		s := status.Status()
		if data, err := s.Marshal(); err == nil {
			f.Status = data
		}
	}
	return f
}

func decodeFailure(f *messages.Failure) error {
	if f == nil {
		return nil
	}
	if f.GetOutcomeUnknown() {
		if f.GetReason() == journal.ErrUnknownOutcome.Error() {
			return journal.ErrUnknownOutcome
		}
		return fmt.Errorf("%w: %s", journal.ErrUnknownOutcome, strings.TrimPrefix(f.GetReason(), journal.ErrUnknownOutcome.Error()+": "))
	}
	var status metav1.Status
	if len(f.GetStatus()) > 0 && status.Unmarshal(f.GetStatus()) == nil {
		return &apierrors.StatusError{ErrStatus: status}
	}
	return errors.New(f.GetReason())
}
