package manifestcheck

import (
	"context"
	"iter"
	"slices"

	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/api/migration"
)

// review judges the stored objects together. It adds only warnings and notes, because "troupe apply" accepts them all.
func (c *cluster) review(ctx context.Context, objects []*object, report *checkreport.Report) error {
	if err := c.addServiceProblems(ctx, objects); err != nil {
		return err
	}
	c.addIngressProblems(objects)
	network := migration.Network{Ranges: c.agent.Ranges(), APIPort: int32(c.settings.Port)}
	for o, storedObject := range stored[api.Object](c, objects) {
		o.warn(migration.Review(c.migrationView(), network, storedObject)...)
	}
	report.Notes = slices.Concat(report.Notes, addAddonFindings(objects, &c.settings.Config), c.addDNSPolicyFindings(objects))
	claims, err := c.futureClaims(ctx, objects)
	if err != nil {
		return err
	}
	c.bind(claims)
	report.Notes = append(report.Notes, slices.Concat(c.poolNotes(), c.addFSGroupWarnings(objects, claims))...)
	c.sumStorage(claims, report)
	return nil
}

func (c *cluster) migrationView() migration.Cluster {
	return builtin.MigrationView(c.agent.Replica().Snapshot())
}

// stored yields the objects that are stored as a T, with that form. Of those with the same key, it yields the last.
func stored[T api.Object](c *cluster, objects []*object) iter.Seq2[*object, T] {
	last := map[api.Key]*object{}
	for _, o := range objects {
		if o.key.Name != "" && len(o.item.Errors) == 0 {
			last[o.key] = o
		}
	}
	return func(yield func(*object, T) bool) {
		for _, o := range objects {
			if last[o.key] != o {
				continue
			}
			if typed, ok := c.get(o.key).(T); ok && !yield(o, typed) {
				return
			}
		}
	}
}
