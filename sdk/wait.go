package sdk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
)

// Wait returns the named object as soon as until returns true for it. It calls until with the
// current state and after each change, and stops if until returns an error. If the object does not
// exist or is deleted, Wait waits for it to be created.
//
// Set a timeout on ctx; the error then matches [context.DeadlineExceeded]. Like a watch, Wait
// survives agent restarts. The user must be able to list and watch the object.
func (o Objects[T]) Wait(ctx context.Context, name string, until func(T) (bool, error)) (T, error) {
	return o.waitFor(ctx, name, func(object T, exists bool) (string, error) {
		if !exists {
			return objectMissing, nil
		}
		if done, err := until(object); done || err != nil {
			return "", err
		}
		return "the condition is not met", nil
	})
}

// WaitCondition is [Objects.Wait] for an entry of status.conditions to be True, such as "Ready" for
// a pod, "Available" for a Deployment or "Complete" for a Job. Like "kubectl wait", it ignores
// case, and a status that describes an older generation. After a timeout, the error has the
// condition's reason and message.
//
// A Deployment stays Available during a rollout, and a failed Job never becomes Complete. To wait for
// their outcomes, use [Objects.WaitRollout] and [Client.WaitJob].
func (o Objects[T]) WaitCondition(ctx context.Context, name, conditionType string) (T, error) {
	return o.waitFor(ctx, name, func(object T, exists bool) (string, error) {
		if !exists {
			return objectMissing, nil
		}
		return unmetCondition(object, conditionType)
	})
}

// WaitDeleted waits until the named object does not exist, or is replaced by a new object with the
// same name. Timeouts and permissions are as for [Objects.Wait].
func (o Objects[T]) WaitDeleted(ctx context.Context, name string) error {
	var first types.UID
	_, err := o.waitFor(ctx, name, func(object T, exists bool) (string, error) {
		replaced := exists && first != "" && object.GetUID() != first
		if !exists || replaced {
			return "", nil
		}
		first = object.GetUID()
		if finalizers := object.GetFinalizers(); len(finalizers) > 0 {
			return "the object still exists, with the finalizers " + strings.Join(finalizers, ", "), nil
		}
		return "the object still exists", nil
	})
	return err
}

const objectMissing = "the object does not exist"

// waitFor passes each state of an object to check, until check reports no obstacle or fails.
// An obstacle is a text that says why the wait must continue. The last one appears in a timeout's error.
func (o Objects[T]) waitFor(ctx context.Context, name string, check func(object T, exists bool) (obstacle string, err error)) (T, error) {
	var none T
	if name == "" {
		return none, badRequestf("wait for %s: the name is empty", o.kind.Kind)
	}
	obstacle := "the agent has not responded"
	var last T
	var checkErr error
	err := o.followObject(ctx, name, func(object T, exists bool) bool {
		if exists && o.namespace == "" && object.GetNamespace() != "" {
			checkErr = badRequestf("%s: select its namespace with the method Namespace", o.describeCall("wait for", name))
			return false
		}
		last = object
		obstacle, checkErr = check(object, exists)
		return obstacle != "" && checkErr == nil
	})
	switch {
	case checkErr != nil:
		return none, checkErr
	case errors.Is(err, context.DeadlineExceeded):
		return none, fmt.Errorf("%s: %s: %w", o.describeCall("wait for", name), obstacle, err)
	case err != nil:
		return none, err
	}
	return last, nil
}

// followObject passes the current state of an object and each later one to yield, until it returns false.
func (o Objects[T]) followObject(ctx context.Context, name string, yield func(object T, exists bool) bool) error {
	byName := fields.OneTermEqualSelector("metadata.name", name).String()
	for {
		list, err := o.List(ctx, metav1.ListOptions{FieldSelector: byName})
		if err != nil {
			return err
		}
		var current T
		if len(list.Items) > 0 {
			current = list.Items[0]
		}
		if !yield(current, len(list.Items) > 0) {
			return nil
		}
		for event, err := range o.Watch(ctx, metav1.ListOptions{FieldSelector: byName, ResourceVersion: list.Version}) {
			if errors.Is(err, ErrGone) {
				break // list again
			}
			if err != nil || !yield(event.Object, event.Type != watch.Deleted) {
				return err
			}
		}
	}
}

// unmetCondition describes why a condition of object is not True. It returns "" if it is.
func unmetCondition(object Object, conditionType string) (string, error) {
	var common struct {
		Status struct {
			ObservedGeneration int64              `json:"observedGeneration"`
			Conditions         []metav1.Condition `json:"conditions"`
		} `json:"status"`
	}
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	if err == nil {
		err = runtime.DefaultUnstructuredConverter.FromUnstructured(content, &common)
	}
	if err != nil {
		return "", err
	}
	if _, ok := content["status"]; !ok {
		return "", badRequestf("wait for condition %q of %s: a %T has no status; use Wait", conditionType, object.GetName(), object)
	}
	var others []string
	for _, c := range common.Status.Conditions {
		observed := cmp.Or(c.ObservedGeneration, common.Status.ObservedGeneration, object.GetGeneration())
		switch {
		case !strings.EqualFold(c.Type, conditionType):
			others = append(others, c.Type+"="+string(c.Status))
		case observed < object.GetGeneration():
			return fmt.Sprintf("condition %s describes generation %d, not %d", c.Type, observed, object.GetGeneration()), nil
		case c.Status != metav1.ConditionTrue:
			return fmt.Sprintf("condition %s is %s (reason %q, message %q)", c.Type, c.Status, c.Reason, c.Message), nil
		default:
			return "", nil
		}
	}
	return fmt.Sprintf("condition %q is not among %v", conditionType, others), nil
}
