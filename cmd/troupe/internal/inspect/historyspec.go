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
	specPage  = 2000 // changes that are asked for at once, where the first page had too few
	specPages = 25   // at most
	limitElse = 500  // changes, where 0 are asked for: the agent's own number
)

// specChanges are those that do not only tell how an object fares. It asks on until
// there are as many as wanted. stopped is where it gave up; nil: it did not have to.
func specChanges(ctx context.Context, ask func(context.Context, *messages.ListChanges) (*messages.ChangeList, error), m *messages.ListChanges) (l *messages.ChangeList, stopped *timestamppb.Timestamp, err error) {
	wanted := int(cmp.Or(m.Limit, limitElse))
	m = proto.CloneOf(m)
	var all []*messages.PastChange
	for range specPages {
		if l, err = ask(ctx, m); err != nil {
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
		m.Before, m.Limit = l.Before, specPage
	}
	l.Before = 0 // the way on is from where it stopped
	return l, stopped, nil
}

func isStatus(f *messages.FieldChange) bool {
	return f.Path == "status" || strings.HasPrefix(f.Path, "status.")
}

// withoutStatus leaves out what only tells how an object fares.
func withoutStatus(changes []*messages.PastChange) (all []*messages.PastChange) {
	for _, c := range changes {
		had := len(c.Fields)
		if c.Fields = slices.DeleteFunc(c.Fields, isStatus); had == 0 || len(c.Fields) > 0 {
			all = append(all, c)
		}
	}
	return all
}
