package tokens

import (
	"context"
	"fmt"
	"strings"

	"k8s.io/apiserver/pkg/authentication/authenticator"
)

// expiredText is Kubernetes' error for an expired token, which has no type.
const expiredText = "service account token has expired"

// withExpiryAdvice adds the command for a new token to the error for an expired one.
func withExpiryAdvice(next authenticator.Token) authenticator.Token {
	return authenticator.TokenFunc(func(ctx context.Context, token string) (*authenticator.Response, bool, error) {
		response, ok, err := next.AuthenticateToken(ctx, token)
		if err != nil && strings.Contains(err.Error(), expiredText) {
			err = fmt.Errorf(`%w: get a new one with "troupe create token SERVICEACCOUNT", or, in a pod, read the token's file again`, err)
		}
		return response, ok, err
	})
}
