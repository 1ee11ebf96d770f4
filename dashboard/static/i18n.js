// The Chinese translations of the page's own texts. Those of the library's messages and of the
// holder states come from po/zh_CN.po, which is served as zh_CN.json.
const PAGE_ZH = {
  "Lock dashboard": "分布式锁监控面板", "Access token": "访问令牌", "Sign in": "登录",
  "Updated %s ago": "%s 前更新", "Offline": "离线",
  "Locks": "锁", "Holders": "持有者", "Queued in store": "存储中排队",
  "Longest hold": "最长持有", "Longest wait": "最长等待",
  "Search by name, holder or host": "搜索锁名、持有者或主机", "Only with waiters": "仅看有等待者的锁",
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
  "No locks match.": "没有匹配的锁。",
  "If the holder is stuck and you cannot stop its process, run:": "如果持有者卡死且无法停止其进程，请运行：",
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
  "The token is wrong": "令牌错误",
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
