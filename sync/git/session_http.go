package git

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/transport"
	githttp "github.com/go-git/go-git/v5/plumbing/transport/http"
)

// httpSession runs one of go-git's smart HTTP sessions; see gitprotocol-http(5). It is also the [http.RoundTripper] of
// that session, so that it can check and limit each response.
type httpSession struct {
	server   *httpTransport
	endpoint *transport.Endpoint // shared with go-git
	upload   transport.UploadPackSession
	receive  transport.ReceivePackSession

	filter  responseFilter // for the next response
	body    io.ReadCloser  // of the last response; go-git does not always close it
	failure error          // of a request or read; go-git reduces it to text
}

func openHTTPSession(spec Spec, l location, limits Limits) (*httpSession, error) {
	server, err := openHTTP(spec, l, limits)
	if err != nil {
		return nil, err
	}
	s := &httpSession{
		server:   server,
		endpoint: &transport.Endpoint{Protocol: server.base.Scheme, Host: server.base.Host, Path: server.base.EscapedPath()},
		body:     http.NoBody,
	}
	client := githttp.NewClient(&http.Client{Transport: s})
	if s.upload, err = client.NewUploadPackSession(s.endpoint, nil); err != nil {
		return nil, err
	}
	s.receive, err = client.NewReceivePackSession(s.endpoint, nil)
	return s, err
}

func (s *httpSession) advertise(ctx context.Context, service string) (*advertisement, *capability.List, error) {
	var current transport.Session = s.upload
	if service == transport.ReceivePackServiceName {
		current = s.receive
	}
	refs := &refFilter{expectsServiceLine: true}
	s.filter = func(body io.Reader) io.Reader { return refs.wrap(limitedRefs(ctx, body)) }
	decoded, err := current.AdvertisedReferencesContext(ctx)
	a, capabilities, err := refs.result(decoded, cmp.Or(s.failure, err))
	if err == nil {
		a.movedTo = s.movedTo()
	}
	return a, capabilities, err
}

// movedTo returns the URL to which the session was redirected, or "" if that names the same repository.
func (s *httpSession) movedTo() string {
	base := s.server.base
	current := base.Scheme + "://" + base.Host + s.endpoint.Path
	if repoPath(current) == repoPath(base.String()) {
		return ""
	}
	return current
}

func (s *httpSession) uploadPack(
	ctx context.Context, request *packp.UploadPackRequest, filter responseFilter,
) (*packp.UploadPackResponse, error) {
	s.filter = filter
	response, err := s.upload.UploadPack(ctx, request)
	if err != nil {
		err = restoreDecodeError(err)
		return nil, cmp.Or(s.failure, err)
	}
	return response, nil
}

// restoreDecodeError recovers an error of go-git's decoder from the text to which UploadPack reduces it.
func restoreDecodeError(err error) error {
	text, isFromDecoder := strings.CutPrefix(err.Error(), "error decoding upload-pack response: ")
	text = strings.TrimPrefix(text, "multi_ack and multi_ack_detailed are not supported: ")
	isMalformedLine := strings.HasPrefix(text, "malformed ") || strings.HasPrefix(text, "unexpected content ")
	switch {
	case !isFromDecoder, isMalformedLine, text == "unexpected flush":
		return err
	case text == pktline.ErrInvalidPktLen.Error():
		return pktline.ErrInvalidPktLen
	}
	return &pktline.ErrorLine{Text: text}
}

func (s *httpSession) receivePack(ctx context.Context, request *packp.ReferenceUpdateRequest) error {
	s.filter = limitedPushReport
	report, err := s.receive.ReceivePack(ctx, request)
	return checkPushReport(report, cmp.Or(s.failure, err))
}

// RoundTrip sends a request of go-git. The response has only a filtered body, so go-git sees no redirect or error page.
func (s *httpSession) RoundTrip(req *http.Request) (*http.Response, error) {
	s.finishResponse()
	res, err := s.server.send(req.Clone(req.Context()))
	if err != nil {
		return nil, s.recordFailure(err)
	}
	s.body = res.Body // closed by the next request or by close
	if service := req.URL.Query().Get("service"); service != "" {
		if got := mediaType(res); got != "application/x-"+service+"-advertisement" {
			return nil, s.recordFailure(fail(Unreachable,
				"the server responded with "+printable(got, 60)+", not with the smart Git protocol",
				"check that the URL is a clone URL, not a web page"))
		}
		// After a redirect, the next request goes to the new path. go-git would use it without escaping.
		if path, ok := strings.CutSuffix(res.Request.URL.EscapedPath(), "/info/refs"); ok {
			s.endpoint.Path = path
		}
	}
	body := mapErrors(s.filter(res.Body), s.recordFailure)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
}

func (s *httpSession) recordFailure(err error) error {
	s.failure = err
	return err
}

func (s *httpSession) diagnose(_ context.Context, err error) error { return err }

func (s *httpSession) close() { s.finishResponse() }

// finishResponse reads the end of the last response, if it follows at once. Only then can its connection be kept.
func (s *httpSession) finishResponse() {
	const patience, maxRest = 100 * time.Millisecond, 4 << 10
	body := s.body
	timeout := time.AfterFunc(patience, func() { _ = body.Close() })
	defer timeout.Stop()
	_, _ = io.CopyN(io.Discard, body, maxRest)
	_ = body.Close()
}
