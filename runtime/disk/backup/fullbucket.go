package backup

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"

	"github.com/minio/minio-go/v7"
)

// fullBucketError is an upload that the store has refused for lack of space.
type fullBucketError struct {
	bucket string
	reason error
}

func (e fullBucketError) Error() string {
	return fmt.Sprintf("bucket %s is full (%v): raise its quota, or back up to another repository", e.bucket, e.reason)
}

// S3 has no code for a full bucket. Ceph and MinIO name the quota in a code of their own, and Backblaze B2 its storage cap
// in the message of an AccessDenied.
var fullReason = regexp.MustCompile(`(?i)quota|storage cap\b`)

// asFullBucket returns a [fullBucketError] if that is why an upload has failed, and otherwise err.
func asFullBucket(bucket string, err error) error {
	response, isResponse := errors.AsType[minio.ErrorResponse](err)
	isFull := response.StatusCode == http.StatusInsufficientStorage || fullReason.MatchString(response.Code+" "+response.Message)
	if isResponse && isFull {
		return fullBucketError{bucket, response}
	}
	return err
}

// describe returns the text of err. For a full bucket, it omits which of Kopia's steps happened to upload.
func describe(err error) string {
	if full, isFull := errors.AsType[fullBucketError](err); isFull {
		return full.Error()
	}
	return err.Error()
}
