// The Chinese translations of the page's own texts. Those of the library's messages and of the
// holder states come from po/zh_CN.po, which is served as zh_CN.json.
const PAGE_ZH = {
  "Lock dashboard": "分布式锁监控面板", "Access token": "访问令牌", "Sign in": "登录",
  "Updated %s ago": "%s前更新", "Offline": "离线",
  "Stale: updated %s ago": "数据已过时：%s前更新", "No locks found %s ago": "%s前未发现锁",
  "Stale: updated %s ago, next scan in %s": "数据已过时：%s前更新，%s后再次扫描", "Checked %s ago": "%s前检查",
  "This list is out of date, because the dashboard or the store does not reply. Retrying automatically.": "监控面板或存储没有响应，以下列表已过时。正在自动重试。",
  "%ss": "%s秒", "%sm %ss": "%s分%s秒", "%sh %sm": "%s小时%s分",
  "Locks": "锁", "Holders": "持有者", "Queued in store": "存储中排队",
  "Longest hold": "最长持有", "Longest wait": "最长等待",
  "Search by name, label, host or process id": "搜索锁名、标签、主机或进程号", "Only with waiters": "仅看有等待者的锁",
  "Previous": "上一页", "Next": "下一页", "%s–%s of %s": "第 %s–%s 条，共 %s 条", "Close": "关闭",
  "Name": "锁名", "State": "状态",
  "Mode": "模式", "Holder": "持有者", "Holds": "重入次数", "Age": "已持有",
  "Remaining lease": "剩余租约", "Fencing token": "Fencing token",
  "Wait queue": "等待队列", "Waiting": "已等待",
  "exclusive": "互斥锁", "shared": "共享锁", "semaphore": "信号量",
  "Store health": "存储诊断", "Other checks (%s)": "其他检查（%s 项）", "Fix: %s": "建议：%s",
  "ok": "正常", "info": "提示", "skipped": "跳过", "warn": "警告", "fail": "失败",
  "%s more are not shown.": "另有 %s 个未显示。",
  "No locks are held right now.": "当前没有被持有的锁。",
  "No locks were held at the last scan.": "最近一次扫描时没有被持有的锁。",
  "No scanned lock matches. To look up any lock, run pawl show with its name.": "已扫描的锁中没有匹配项。要查询任意一把锁，请运行 pawl show 并指定锁名。",
  "No locks match.": "没有匹配的锁。",
  "No locks were found here.": "在此处未发现锁。",
  "Store": "存储", "Prefix": "前缀", "Pattern": "匹配模式", "(none)": "（无）",
  "pawl has used this store with this prefix before.": "pawl 曾以该前缀使用过此存储。",
  "pawl has left nothing in this store under this prefix. Check the address and the prefix.": "此存储的该前缀下没有 pawl 留下的任何数据。请检查地址和前缀。",
  "The store cannot tell whether pawl has used it with this prefix.": "无法从此存储得知 pawl 是否曾以该前缀使用过它。",
  "Locks that do not match the pattern are not shown.": "不符合匹配模式的锁不会显示。",
  "The lock folder does not exist": "锁目录不存在",
  "Check the address. If it is right, the first lock will create the folder.": "请检查地址。如果地址无误，第一次加锁时会创建该目录。",
  "If a holder is stuck and you cannot stop its process, run this on the dashboard's machine:": "如果持有者卡死且无法停止其进程，请在监控面板所在的机器上运行：",
  "First export %s with the dashboard's values.": "请先导出环境变量 %s，取值与监控面板所用的相同。",
  "First export %s with the dashboard's values. PAWL_URL is the store's address with its password.": "请先导出环境变量 %s，取值与监控面板所用的相同。PAWL_URL 是带密码的存储地址。",
  "To break the lock from your application, call:": "要在应用中撤销这把锁，请调用：",
  "This revokes the holder. Waiters then stay blocked until it releases the lock, or for up to %s.": "这会撤销该持有者。之后等待者仍要等到它释放锁，最多再等 %s。",
  "This holder is already revoked. Waiters stay blocked until it releases the lock, or for another %s.": "该持有者已被撤销。等待者仍要等到它释放锁，最多再等 %s。",
  "The lock has no expiry, so revoking does not limit the wait.": "这把锁没有过期时间，撤销后等待者仍可能一直等待。",
  "An open transaction keeps this lock. Waiters stay blocked until it ends, even after a break.": "一个未结束的事务仍占着这把锁。即使撤销，等待者也要等到该事务结束。",
  "This ends the minimum hold time at once.": "这会立即结束最短持有时间。",
  "%s frees the lock at once. If the holder is still working, it overlaps with the next one, and only fencing protects your data.": "%s 会立即释放锁。如果持有者仍在工作，它会与下一个持有者同时处于临界区，此时只有 fencing token 能保护数据。",
  "Nobody is waiting.": "没有等待者。",
  "The last scan did not find this lock.": "最近一次扫描未发现这把锁。",
  "The list is incomplete: the scan stopped at its limit of keys.": "列表不完整：扫描的键数已达上限。",
  "The list may be incomplete: the shards behind the proxy cannot all be scanned.": "列表可能不完整：无法扫描代理后面的所有分片。",
  "Locks in an unknown format are not listed: upgrade pawl.": "未列出格式未知的锁：请升级 pawl。",
  "No permission": "缺少权限", "The dashboard may not list the locks": "监控面板无权列出锁",
  "Give the dashboard's user this permission in the store.": "请在存储中给监控面板的账号授予这项权限。",
  "Give the dashboard's user the ACL rule that pawl acl --operator prints.": "请按 pawl acl --operator 输出的 ACL 规则给监控面板的账号授权。",
  "Cannot read the store": "无法读取存储",
  "Cannot reach the dashboard": "无法连接监控面板",
  "Unexpected reply (HTTP %s). Reload the page.": "响应异常（HTTP %s），请刷新页面。",
  "The request has timed out.": "请求超时。", "The connection has failed.": "连接失败。",
  "The token is wrong": "令牌错误", "The bearer token is missing or wrong": "缺少令牌或令牌错误",
  "Without --token-file, the Host must be a loopback address": "未设置 --token-file 时，只能通过回环地址访问",
  "In Development, open the dashboard through localhost or an IP address, or list this host name in AllowedHosts.": "在 Development 环境中，请通过 localhost 或 IP 地址打开监控面板，或将此主机名加入 AllowedHosts。",
  "Outside Development, call RequireAuthorization with a policy for operators on the result of MapPawlDashboard, and do not map it in an anonymous group.": "在 Development 以外的环境中，请对 MapPawlDashboard 的返回值调用 RequireAuthorization 并指定运维人员的策略，且不要把它放在允许匿名访问的路由组中。",
  "Access is denied": "没有访问权限", "This user may not see the locks.": "该用户无权查看锁。",
  "Locks may still be held. Retrying automatically.": "锁可能仍被持有。正在自动重试。",
};

export const chinese =
  (new URLSearchParams(location.search).get("lang") ?? navigator.language).startsWith("zh");

const catalog = chinese ? { ...await (await fetch("zh_CN.json")).json(), ...PAGE_ZH } : {};

/** Translates `format` and replaces each %s with the next argument. */
export function t(format, ...args) {
  return (catalog[format] ?? format).replace(/%s/g, () => args.shift());
}
