//go:build !linux

package api

import (
	"context"
	"errors"
	"net"
)

// local grants no role, because peer credentials are read only on Linux.
func (s *Server) local(net.Conn) Caller { return Caller{} }

func listen(context.Context, string) (net.Listener, func(), error) {
	return nil, nil, errors.New("the API socket can be served only on Linux")
}
