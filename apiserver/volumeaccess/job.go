package volumeaccess

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"

	"github.com/troupe-sh/troupe/api/persistent"
)

// The server and the volume's actor (its controller on the leader) coordinate an import through the
// PersistentVolume. The server stores a request and renews it like a lease. The actor creates an empty disk (one
// instance of the volume's data on a node). The server fills it and reports the result, and the actor records the
// outcome.

const (
	pollInterval  = 100 * time.Millisecond
	renewInterval = persistent.UploadTimeout / 3
	// reportTimeout bounds the report of an upload's result, which can span a leader election.
	reportTimeout = time.Minute
)

var writeRetries = wait.Backoff{Steps: 10, Duration: 10 * time.Millisecond, Factor: 1.5, Jitter: 0.5}

// job is this server's side of an import or undelete request on a PersistentVolume.
type job struct {
	volumes clientcorev1.PersistentVolumeInterface
	volume  string
	id      string
}

// requestFailedError is the failure of a request that the volume's actor has finished.
type requestFailedError struct{ error }

// errCompleted is a request that the actor has finished with success.
var errCompleted = errors.New("the request is complete")

// run calls fill for the job's new disk, reports the result, and waits for the actor's outcome.
func (j *job) run(ctx context.Context, fill func(context.Context, persistent.Place) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go j.renew(ctx, cancel)
	next, err := j.awaitDisk(ctx)
	if err == nil {
		err = fill(ctx, next)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
		if errors.Is(err, context.Canceled) {
			err = errors.New("the client has disconnected")
		}
	}
	// Stop the renewals.
	cancel(nil)
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout) // also after the client has gone
	defer stop()
	outcome := j.report(ctx, err)
	switch {
	case errors.Is(outcome, errCompleted):
		return nil
	case errors.As(outcome, &requestFailedError{}):
		return fmt.Errorf("%w; the volume is unchanged", outcome)
	case err != nil:
		return fmt.Errorf("%w; the volume is unchanged", err)
	}
	return fmt.Errorf("all data has arrived, but the result is unknown (%w): see the PVC's events", outcome)
}

// read returns the volume with the job's request, or else the job's outcome as an error.
func (j *job) read(ctx context.Context) (*corev1.PersistentVolume, persistent.Status, error) {
	pv, err := j.volumes.Get(ctx, j.volume, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		err = requestFailedError{errors.New("the volume was deleted")}
	}
	if err != nil {
		return nil, persistent.Status{}, err
	}
	s, err := persistent.StatusOf(pv)
	switch r := persistent.RequestOf(pv); {
	case err != nil:
	case r != nil && r.ID == j.id: // still in progress
	case s.Outcome == nil || s.Outcome.ID != j.id:
		err = errWithdrawn
	case s.Outcome.Error != "":
		err = requestFailedError{errors.New(s.Outcome.Error)}
	default:
		err = errCompleted
	}
	return pv, s, err
}

// errWithdrawn is a request that is gone without an outcome of its own.
var errWithdrawn = errors.New("the request was canceled, or followed by another")

// isFinal reports whether err means that the request is over, so that retrying cannot help.
func isFinal(err error) bool {
	return errors.Is(err, errCompleted) || errors.Is(err, errWithdrawn) || errors.As(err, &requestFailedError{})
}

func (j *job) update(ctx context.Context, change func(*persistent.Upload)) error {
	return retry.RetryOnConflict(writeRetries, func() error {
		pv, _, err := j.read(ctx)
		if err != nil {
			return err
		}
		r := persistent.RequestOf(pv)
		change(&r.Upload)
		persistent.Ask(pv, *r)
		_, err = j.volumes.Update(ctx, pv, metav1.UpdateOptions{})
		return err
	})
}

// renew keeps the request alive until ctx ends, and calls abort if the request ends first.
func (j *job) renew(ctx context.Context, abort context.CancelCauseFunc) {
	_ = wait.PollUntilContextCancel(ctx, renewInterval, false, func(ctx context.Context) (bool, error) { // returns ctx's error
		if err := j.update(ctx, func(u *persistent.Upload) { u.Renewals++ }); isFinal(err) {
			abort(err)
		}
		return false, nil
	})
}

// poll calls f until it is done or fails for good. It tolerates other errors, as during a leader election.
func poll(ctx context.Context, f func(context.Context) (done bool, err error)) error {
	return wait.PollUntilContextCancel(ctx, pollInterval, true, func(ctx context.Context) (bool, error) {
		done, err := f(ctx)
		if isFinal(err) {
			return false, err
		}
		return done && err == nil, nil
	})
}

// awaitDisk waits until the actor has created the disk to fill, and returns its location.
func (j *job) awaitDisk(ctx context.Context) (next persistent.Place, err error) {
	err = poll(ctx, func(ctx context.Context) (bool, error) {
		_, s, err := j.read(ctx)
		if s.Job != nil && s.Job.ID == j.id {
			next = s.Job.Next
		}
		return next.Path != "", err
	})
	return next, err
}

// report stores the result of the upload, and waits for the outcome of the request. It never returns nil: success
// is errCompleted.
func (j *job) report(ctx context.Context, failure error) error {
	reported := false
	return poll(ctx, func(ctx context.Context) (_ bool, err error) {
		if reported {
			_, _, err = j.read(ctx)
			return false, err
		}
		err = j.update(ctx, func(u *persistent.Upload) {
			u.Complete = failure == nil
			if failure != nil {
				u.Error = fmt.Sprintf("%.800s", failure)
			}
		})
		reported = err == nil
		return false, err
	})
}
