package registry

import (
	"errors"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
)

func groupResource(k api.Key) schema.GroupResource { return schema.ParseGroupResource(k.Resource) }

func notFound(k api.Key) error { return apierrors.NewNotFound(groupResource(k), k.Name) }

func conflict(k api.Key, message string) error {
	return apierrors.NewConflict(groupResource(k), k.Name, errors.New(message))
}

const diskFullReason metav1.StatusReason = "InsufficientStorage"

func insufficientStorage() error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusInsufficientStorage, Reason: diskFullReason,
		Message: "the journal's disk is nearly full, so new data is rejected: " + diskFullAdvice,
	}}
}
