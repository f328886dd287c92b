package inspect

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

const (
	specPageSize = 2000 // changes per request, after the first
	maxSpecPages = 25
	defaultLimit = 500 // the agent's default for a limit of 0
)

// specChanges pages through the history until it has m.Limit changes outside the status. If it gives up
// after maxSpecPages, stopped is the time of the oldest change that it read.
func specChanges(ctx context.Context, list func(context.Context, *messages.ListChanges) (*messages.ChangeList, error), m *messages.ListChanges) (l *messages.ChangeList, stopped *timestamppb.Timestamp, err error) {
	wanted := int(cmp.Or(m.Limit, defaultLimit))
	m = proto.CloneOf(m)
	var all []*messages.PastChange
	for range maxSpecPages {
		if l, err = list(ctx, m); err != nil {
			return nil, nil, err
		}
		if n := len(l.Changes); n > 0 {
			stopped = l.Changes[n-1].Time
		}
		all = append(all, withoutStatus(l.Changes)...)
		if len(all) > wanted {
			all = all[:wanted]
			l.Before = all[wanted-1].Version
		}
		l.Changes = all
		if l.Before == 0 || len(all) == wanted {
			return l, nil, nil
		}
		m.Before, m.Limit = l.Before, specPageSize
	}
	l.Before = 0 // the user continues from stopped instead
	return l, stopped, nil
}

func isStatus(f *messages.FieldChange) bool {
	return f.Path == "status" || strings.HasPrefix(f.Path, "status.")
}

// withoutStatus removes status fields, and the changes that have no other fields.
func withoutStatus(changes []*messages.PastChange) (all []*messages.PastChange) {
	for _, c := range changes {
		had := len(c.Fields)
		if c.Fields = slices.DeleteFunc(c.Fields, isStatus); had == 0 || len(c.Fields) > 0 {
			all = append(all, c)
		}
	}
	return all
}
