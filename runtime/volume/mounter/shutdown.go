package mounter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// AwaitUnstaged returns when the volumes that no pod needs are unstaged. A shutdown calls it before and after each step.
// A volume that exceeds the timeout does not delay later calls. It also disables the manager's reads of PVCs
// permanently, because they block without a quorum.
func (m *mounter) AwaitUnstaged(timeout time.Duration, _ *bool) error {
	deadline := time.Now().Add(timeout)
	// Before the first pod stops, a restarted manager must look up its volumes, or their unstaging cannot be followed.
	m.awaitLookups.Do(func() { m.await(timeout, m.unstaging.foundAllMounted) })
	var pending []string
	unstaged := m.await(time.Until(deadline), func() bool {
		// A restarted manager would unmount the volumes that it has not looked up yet.
		if m.manager.ReconcilerStatesHasBeenSynced() && m.unstaging.foundAllMounted() {
			m.stopLookups()
		}
		pending = m.unstaging.pending()
		return len(pending) == 0
	})
	if unstaged {
		return nil
	}
	m.unstaging.abandon()
	return fmt.Errorf("the volumes of pod %s are still mounted or staged: check their driver's log", strings.Join(pending, ", "))
}

// AwaitReported returns when the Node's status.volumesInUse is up to date.
func (m *mounter) AwaitReported(timeout time.Duration, _ *bool) error {
	upToDate := m.await(timeout, func() bool {
		reported := m.reported.Load()
		return reported != nil && slices.Equal(*reported, m.manager.GetVolumesInUse())
	})
	if !upToDate {
		return errors.New("the control plane has not stored the Node's status.volumesInUse, so its volumes stay attached")
	}
	return nil
}

// await reports whether done returned true within timeout. It calls done at least once.
func (m *mounter) await(timeout time.Duration, done func() bool) bool {
	return wait.PollUntilContextTimeout(m.ctx, tick, timeout, true, func(context.Context) (bool, error) { return done(), nil }) == nil
}
