package catalog

import "github.com/gitopsd/gitopsd/sync/manifest"

// The IDs about networks, routes and sites.
const (
	AddressConflict              = "address.conflict"
	AddressHealthPort            = "address.health-port"
	AddressNoStandby             = "address.no-standby"
	AddressUnheld                = "address.unheld"
	CertificateExpiring          = "certificate.expiring"
	CertificateFailed            = "certificate.failed"
	DNSRecordConflict            = "dns-record.conflict"
	DNSRecordFailed              = "dns-record.failed"
	DNSRecordNoTarget            = "dns-record.no-target"
	DockerRange                  = "docker-range"
	GeneratedCertificateExpiring = "generated.certificate-expiring"
	NameTakeover                 = "name.takeover"
	NetworkKept                  = "network-kept"
	NetworkDeserted              = "network.deserted"
	NetworkFull                  = "network.full"
	NetworkPolicyFailed          = "network.policy-failed"
	NetworkRecreated             = "network.recreated"
	NetworkTrustedProxies        = "network.trusted-proxies"
	NetworkUnencrypted           = "network.unencrypted"
	NetworkVIPDisabled           = "network.vip-disabled"
	NetworkVIPUnavailable        = "network.vip-unavailable"
	OverlayUnreachable           = "overlay.unreachable"
	PortClosed                   = "port.closed"
	PortShared                   = "port.shared"
	PortTaken                    = "port.taken"
	PortTakeover                 = "port.takeover"
	PortUnused                   = "port.unused"
	RouteAuth                    = "route.auth"
	RouteBackendLost             = "route.backend-lost"
	RouteConflict                = "route.conflict"
	RouteErrors                  = "route.errors"
	RouteErrorsRose              = "route.errors-rose"
	RouteNoTasks                 = "route.no-tasks"
	RoutePending                 = "route.pending"
	RoutePort                    = "route.port"
	RouteProxy                   = "route.proxy"
	RouteUnreachable             = "route.unreachable"
	RouteUntrustedProxy          = "route.untrusted-proxy"
	SiteAwaited                  = "site.awaited"
	SiteCertificate              = "site.certificate"
	SiteInvalidRule              = "site.invalid-rule"
	SiteProxyStopped             = "site.proxy-stopped"
	SiteUnproven                 = "site.unproven"
)

var networkRows = map[string]Row{
	AddressConflict:              {Alert: Usual},
	AddressHealthPort:            {Alert: Usual},
	AddressNoStandby:             {Alert: Usual},
	AddressUnheld:                {Alert: Usual},
	CertificateExpiring:          {Alert: Urgent},
	CertificateFailed:            {Alert: Urgent},
	DNSRecordConflict:            {Alert: Usual},
	DNSRecordFailed:              {Alert: Usual},
	DNSRecordNoTarget:            {Alert: Usual},
	DockerRange:                  {Alert: Usual},
	GeneratedCertificateExpiring: {Alert: Urgent},
	NameTakeover:                 {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	NetworkKept:                  {Alert: Usual},
	NetworkDeserted:              {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	NetworkFull:                  {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced},
	NetworkPolicyFailed:          {Alert: Usual},
	NetworkRecreated:             {Alert: Usual},
	NetworkTrustedProxies:        {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	NetworkUnencrypted:           {Alert: Usual},
	NetworkVIPDisabled:           {Alert: Usual},
	NetworkVIPUnavailable:        {Alert: Usual},
	OverlayUnreachable:           {Alert: Link},
	PortClosed:                   {Alert: Symptom, Fault: FaultChange, EndedBy: ByCommit, Class: ClassNoAnswer},
	PortShared:                   {Alert: Usual},
	PortTaken:                    {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassNoAnswer},
	PortTakeover:                 {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	PortUnused:                   {Alert: Usual},
	manifest.RuleClosed:          {Alert: Usual},
	manifest.RuleExposed:         {Alert: Urgent},
	RouteAuth:                    {Alert: Usual},
	RouteBackendLost:             {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassPublic},
	RouteConflict:                {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	RouteErrors:                  {Alert: Symptom, Fault: FaultUnknown, EndedBy: ByCommit, Class: ClassNoAnswer | ClassExpiry, next: "see `gitopsctl logs STACK`"},
	RouteErrorsRose:              {Alert: Usual, Fault: FaultUnknown, EndedBy: ByCommit, Class: ClassFails | ClassExpiry, next: "see `gitopsctl logs STACK`"},
	RouteNoTasks:                 {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting},
	RoutePending:                 {Alert: Silent},
	RoutePort:                    {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	RouteProxy:                   {Alert: Usual},
	RouteUnreachable:             {Alert: Symptom},
	RouteUntrustedProxy:          {Alert: Usual},
	SiteAwaited:                  {Alert: Usual, Fault: FaultUnknown, EndedBy: ByItself, Class: ClassNoAnswer | ClassSite},
	SiteCertificate:              {Alert: Urgent, Class: ClassSite},
	SiteInvalidRule:              {Alert: Usual, Class: ClassSite},
	SiteProxyStopped:             {Alert: Stop, Class: ClassSite},
	SiteUnproven:                 {Alert: Symptom, Class: ClassSite},
}
