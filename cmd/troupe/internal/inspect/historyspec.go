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

// "troupe history --spec" filters out status changes in the client, so it may need several pages.

const (
	specPageSize = 2000 // changes per request, after the first
	maxSpecPages = 25
	defaultLimit = 500 // the agent's default for a limit of 0
)

// specChanges pages through the history until it has request.Limit changes outside the status. If it gives up
// after maxSpecPages, stopped is the time of the oldest change that it read.
// Pages go from newest to oldest. Before is the cursor of the next page, and 0 on the last page.
func specChanges(ctx context.Context, list func(context.Context, *messages.ListChanges) (*messages.ChangeList, error), request *messages.ListChanges) (page *messages.ChangeList, stopped *timestamppb.Timestamp, err error) {
	wanted := int(cmp.Or(request.Limit, defaultLimit))
	request = proto.CloneOf(request)
	var all []*messages.PastChange
	for range maxSpecPages {
		if page, err = list(ctx, request); err != nil {
			return nil, nil, err
		}
		if n := len(page.Changes); n > 0 {
			stopped = page.Changes[n-1].Time
		}
		all = append(all, withoutStatus(page.Changes)...)
		if len(all) > wanted {
			all = all[:wanted]
			page.Before = all[wanted-1].Version
		}
		page.Changes = all
		if page.Before == 0 || len(all) == wanted {
			return page, nil, nil
		}
		request.Before = page.Before
		request.Limit = specPageSize
	}
	page.Before = 0 // the user continues from stopped instead
	return page, stopped, nil
}

func isStatus(f *messages.FieldChange) bool {
	return f.Path == "status" || strings.HasPrefix(f.Path, "status.")
}

// withoutStatus removes status fields, and the changes that have no other fields.
func withoutStatus(changes []*messages.PastChange) (all []*messages.PastChange) {
	for _, c := range changes {
		fieldCount := len(c.Fields) // 0 for a creation or a deletion, which is kept
		c.Fields = slices.DeleteFunc(c.Fields, isStatus)
		if fieldCount == 0 || len(c.Fields) > 0 {
			all = append(all, c)
		}
	}
	return all
}
