package past

import (
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/messages"
)

func encodeKey(k api.Key) *messages.ObjectKey {
	return &messages.ObjectKey{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name}
}

func keyOf(m *messages.ObjectKey) api.Key {
	return api.Key{Resource: m.GetResource(), Namespace: m.GetNamespace(), Name: m.GetName()}
}

// selectionOf validates a key and converts it to a history selection.
func selectionOf(m *messages.ObjectKey) (history.Select, error) {
	k := keyOf(m)
	kind := api.KindFor(k.Resource)
	switch {
	case k.Resource == "" && k.Name != "":
		return history.Select{}, status.Errorf(codes.InvalidArgument, "history of %q: key.resource is empty: specify the resource type", k.Name)
	case k.Resource != "" && kind == nil && !api.IsCustom(k.Resource):
		return history.Select{}, status.Errorf(codes.InvalidArgument, "history of %q: key.resource: unknown resource type; use a name such as pods or deployments.apps", k.Resource)
	case k.Name != "" && kind != nil && kind.Namespaced && k.Namespace == "":
		return history.Select{}, status.Errorf(codes.InvalidArgument, "history of %s: key.namespace is empty, but %s is namespaced", k.Name, kind.Kind)
	case kind != nil && !kind.Namespaced && k.Namespace != "":
		return history.Select{}, status.Errorf(codes.InvalidArgument, "history of %s: key.namespace is %s, but %s is cluster-scoped", k.Name, k.Namespace, kind.Kind)
	}
	return history.Select(k), nil
}

func encodeGaps(all []history.Gap) (out []*messages.HistoryGap) {
	for _, g := range all {
		out = append(out, &messages.HistoryGap{Since: timestamppb.New(g.Since), Until: timestamppb.New(g.Until), Reason: g.Reason})
	}
	return out
}

// encode converts l to a response. It stops after maxResponseBytes.
func (s *Server) encode(l *history.List, withObjects bool) (*messages.ChangeList, error) {
	out := &messages.ChangeList{Gaps: encodeGaps(l.Gaps), Begins: timestamppb.New(l.Begins), Node: s.config.Node}
	size, last := 0, uint64(0)
	for _, c := range l.Changes {
		if size > maxResponseBytes {
			l.More = true
			break
		}
		last = c.Version
		m, err := encodeChange(c, withObjects)
		if err != nil {
			return nil, status.Errorf(codes.Internal, "change %d of %s: %v", c.Version, c.Key, err)
		}
		if m.Verb == messages.PastVerb_PAST_VERB_CHANGED && len(m.Fields) == 0 {
			continue // only bookkeeping metadata changed
		}
		size += proto.Size(m)
		out.Changes = append(out.Changes, m)
	}
	if l.More {
		out.Before = last // the cursor for the next page
	}
	return out, nil
}

func encodeChange(c *history.Change, withObjects bool) (*messages.PastChange, error) {
	m := &messages.PastChange{Key: encodeKey(c.Key), Version: c.Version, Time: timestamppb.New(c.Time), Verb: messages.PastVerb_PAST_VERB_CHANGED}
	object := c.New
	switch {
	case c.New == nil:
		m.Verb, object = messages.PastVerb_PAST_VERB_DELETED, c.Old
	case c.Old == nil:
		m.Verb = messages.PastVerb_PAST_VERB_CREATED
	}
	if object == nil {
		return nil, errors.New("the change has neither an old nor a new object")
	}
	if c.Author != nil {
		m.Author = c.Author.Message()
	}
	var err error
	if m.Uid, err = object.UID(); err != nil {
		return nil, err
	}
	fields, err := c.Fields()
	if err != nil {
		return nil, err
	}
	for _, f := range fields {
		m.Fields = append(m.Fields, &messages.FieldChange{Path: f.Path, Old: truncateValue(f.Old), New: truncateValue(f.New), Secret: f.Secret})
	}
	if withObjects && c.Old != nil {
		if m.Old, err = c.Old.JSON(); err != nil {
			return nil, err
		}
	}
	if withObjects && c.New != nil {
		m.New, err = c.New.JSON()
	}
	return m, err
}

const maxValueLength = 1000 // characters of a field's value

// truncateValue truncates a field's value. It returns nil for an empty one.
func truncateValue(text string) *string {
	if text == "" {
		return nil
	}
	if r := []rune(text); len(r) > maxValueLength {
		text = string(r[:maxValueLength]) + "…"
	}
	return &text
}
