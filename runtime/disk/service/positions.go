package service

import (
	"context"
	"sync"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// positions holds how far each running backup and restore has come, for clients to show.
type positions struct {
	byProcess sync.Map // of *messages.TransferProgress
}

type positionKey struct{}

// track returns the context for one troupe-backup process. Call forget when the process has ended.
func (p *positions) track(ctx context.Context, subject string) (_ context.Context, forget func()) {
	process := &subject // unique, even if two processes have the same subject
	record := func(at order.Position) {
		p.byProcess.Store(process, &messages.TransferProgress{Subject: subject, Done: at.Done, Total: at.Total, Verifying: at.Verifying})
	}
	return context.WithValue(ctx, positionKey{}, record), func() { p.byProcess.Delete(process) }
}

func recordPosition(ctx context.Context, at order.Position) {
	if record, ok := ctx.Value(positionKey{}).(func(order.Position)); ok {
		record(at)
	}
}

func (p *positions) list() (all []*messages.TransferProgress) {
	for _, transfer := range p.byProcess.Range {
		all = append(all, transfer.(*messages.TransferProgress))
	}
	return all
}
