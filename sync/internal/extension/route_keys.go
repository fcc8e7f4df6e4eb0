package extension

import (
	"maps"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// route is one route of a service.
type route struct {
	Host      string                     `yaml:"host" doc:"Host name. A leading *. matches one label."`
	Internal  bool                       `yaml:"internal" doc:"Handle requests from other services to the port. Excludes host."`
	Path      string                     `yaml:"path" doc:"Path prefix, matched by whole segments. Default /."`
	Exact     bool                       `yaml:"exact" doc:"Match only this path, and nothing below it."`
	PathRegex string                     `yaml:"pathRegex" doc:"RE2 expression that the decoded path must match. Excludes path."`
	Headers   map[string]yamlfile.Scalar `yaml:"headers" doc:"Request headers that must have these values."`
	Order     int                        `yaml:"order" min:"0" max:"1000000" doc:"The lowest wins among routes with the same path and number of headers. Default 0."`
	Port      int                        `yaml:"port" min:"1" max:"65535" doc:"Container port. Default: the only one in expose or ports, the probe's, the image's only EXPOSE port, or 80."`
	Protocol  string                     `yaml:"protocol" enum:"http https h2c grpc" doc:"Protocol of the tasks. Default http."`

	Weight  *int   `yaml:"weight" min:"0" max:"1000000" doc:"Share of the requests among the stack's routes with the same match. 0 removes the route."`
	Service string `yaml:"service" doc:"Kubernetes Service of this stack whose requests an internal route handles, as NAME[.NAMESPACE][:PORT]."`

	TLS         string `yaml:"tls" enum:"auto internal off" doc:"Use ACME, the cluster's CA, or plain HTTP. Default auto."`
	Challenge   string `yaml:"challenge" enum:"http-01 tls-alpn-01 dns-01" doc:"ACME challenge. Default: the cluster's setting, or either of the first two; dns-01 for a wildcard."`
	Certificate string `yaml:"certificate" doc:"Secret with your own PEM certificate chain."`
	Key         string `yaml:"key" doc:"Secret with its private key. Default: the certificate's secret."`

	Redirect    *redirect `yaml:"redirect" doc:"Respond with a redirect."`
	StripPrefix bool      `yaml:"stripPrefix" doc:"Remove the path prefix from requests."`
	Access      []string  `yaml:"access" doc:"Names of accessRules that must all admit a request."`

	AccessRule `yaml:",inline"`

	AccessLog bool `yaml:"accessLog" doc:"Log each request on the node that receives it."`

	Timeout      string       `yaml:"timeout" doc:"Time limit until the response header, including retries."`
	Retry        *retry       `yaml:"retry" doc:"Retries after connection errors and status 502, 503 and 504."`
	Limits       *routeLimits `yaml:"limits" doc:"Concurrency limits on each node."`
	Outlier      *outlier     `yaml:"outlier" doc:"Temporary ejection of failing tasks."`
	CanaryHeader string       `yaml:"canaryHeader" doc:"Header whose value always or never selects the canary."`
	CanaryCookie string       `yaml:"canaryCookie" doc:"Cookie whose value always or never selects the canary."`
	Sticky       bool         `yaml:"sticky" doc:"Keep each browser session on one task, with a cookie."`
}

// AccessRule holds the keys that a route and a named access rule have in common.
type AccessRule struct {
	BasicAuth   string       `yaml:"basicAuth" doc:"Secret with an htpasswd file of bcrypt, apr1 or SHA-1 hashes."`
	ForwardAuth *forwardAuth `yaml:"forwardAuth" doc:"Have another service approve each request."`
	AllowFrom   []string     `yaml:"allowFrom" doc:"Client addresses or CIDRs to admit. Default: all."`
	RateLimit   *rateLimit   `yaml:"rateLimit" doc:"Limit for each client address on each node."`

	RequestHeaders  map[string]yamlfile.Scalar `yaml:"requestHeaders" doc:"Headers to set on requests. An empty value removes one."`
	ResponseHeaders map[string]yamlfile.Scalar `yaml:"responseHeaders" doc:"Headers to set on responses. An empty value removes one."`
	Compress        bool                       `yaml:"compress" doc:"Compress responses with gzip or zstd."`
	ErrorPages      *errorPages                `yaml:"errorPages" doc:"Have another service supply the body of error responses."`

	AddRequestHeaders  map[string]yamlfile.Scalar `yaml:"addRequestHeaders" doc:"Headers to add to requests, beside existing values."`
	AddResponseHeaders map[string]yamlfile.Scalar `yaml:"addResponseHeaders" doc:"Headers to add to responses, beside existing values."`
}

type errorPages struct {
	Status  []yamlfile.Scalar `yaml:"status" doc:"Status codes from 400 to 599, or ranges such as 500-599. Default 500-599."`
	Service string            `yaml:"service" doc:"Service of this stack, or STACK/SERVICE on a shared network. Required."`
	Port    int               `yaml:"port" min:"1" max:"65535" doc:"Its container port. Required."`
	Path    string            `yaml:"path" doc:"Path to request, in which {status} stands for the code. Default /{status}.html."`
}

type scaleToZero struct {
	Idle        string `yaml:"idle" doc:"Time without requests after which the tasks stop. Default 15m."`
	WakeTimeout string `yaml:"wakeTimeout" doc:"How long a request waits for a task. Default 1m."`
	Queue       int    `yaml:"queue" min:"1" max:"10000" doc:"Requests that may wait on each node. Default 100."`
}

type redirect struct {
	To     string `yaml:"to" doc:"URL or path. The rest of the request's path and its query are appended. Required."`
	Status int    `yaml:"status" min:"301" max:"308" doc:"301, 302, 303, 307 or 308. Default 308."`
	// KeepPath is false for Gateway API's ReplaceFullPath.
	KeepPath *bool `yaml:"keepPath" doc:"Whether the rest of the request's path is appended. Default true."`
}

type forwardAuth struct {
	Service     string   `yaml:"service" doc:"Service of this stack, or STACK/SERVICE on a shared network. Required."`
	Port        int      `yaml:"port" min:"1" max:"65535" doc:"Its container port. Required."`
	Path        string   `yaml:"path" doc:"Path to request. Default /."`
	CopyHeaders []string `yaml:"copyHeaders" doc:"Headers of its response to set on the approved request."`
}

type rateLimit struct {
	Requests int    `yaml:"requests" min:"1" max:"1000000" doc:"Requests per period. Required."`
	Per      string `yaml:"per" doc:"The period. Default 1s."`
	Burst    int    `yaml:"burst" min:"1" max:"100000" doc:"Requests admitted at once. Default: the value of requests."`
}

type retry struct {
	Attempts      *int   `yaml:"attempts" min:"0" max:"10" doc:"Retries after the first try. Default 2."`
	PerTryTimeout string `yaml:"perTryTimeout" doc:"Time limit of one try, until the response header."`
	Budget        int    `yaml:"budget" min:"1" max:"100" doc:"Retries as a percentage of requests. Default 20."`
	Methods       string `yaml:"methods" enum:"idempotent all" doc:"Methods to retry. Default idempotent."`
	Status        string `yaml:"status" enum:"502-504 5xx" doc:"Responses to retry. Default 502-504."`
}

type routeLimits struct {
	Connections int `yaml:"connections" min:"1" max:"1000000" doc:"Busy connections or HTTP/2 streams to the tasks. Required."`
	Pending     int `yaml:"pending" min:"0" max:"1000000" doc:"Requests that may wait for one. Default 0."`
}

type outlier struct {
	Errors     *int   `yaml:"errors" min:"0" max:"10000" doc:"Consecutive errors that eject a task; 0 disables ejection. Default 5."`
	Duration   string `yaml:"duration" doc:"Length of an ejection. Default 30s."`
	MaxPercent int    `yaml:"maxPercent" min:"1" max:"100" doc:"Share of a version's tasks that may be ejected. Default 50."`
}

// expandRoutes expands the short form HOST[/PATH] in route and routes.
func expandRoutes(extensions map[string]any) map[string]any {
	own, _ := extensions[Key].(map[string]any)
	if own["route"] == nil && own["routes"] == nil {
		return extensions
	}
	expand := func(route any) any {
		if long, ok := route.(map[string]any); ok {
			return withNumbers(long)
		}
		text, isShort := route.(string)
		if !isShort {
			return route
		}
		host, path, _ := strings.Cut(strings.TrimPrefix(text, "https://"), "/")
		return map[string]any{"host": host, "path": "/" + path}
	}
	own, extensions = maps.Clone(own), maps.Clone(extensions)
	own["route"] = expand(own["route"])
	if list, ok := own["routes"].([]any); ok {
		long := make([]any, len(list))
		for i := range list {
			long[i] = expand(list[i])
		}
		own["routes"] = long
	}
	extensions[Key] = own
	return extensions
}

// withNumbers converts a port or weight that came from a variable.
func withNumbers(route map[string]any) map[string]any {
	for _, key := range []string{"port", "weight"} {
		text, _ := route[key].(string)
		if number, err := strconv.Atoi(text); err == nil {
			route = maps.Clone(route)
			route[key] = number
		}
	}
	return route
}
