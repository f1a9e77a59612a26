# Files, edits and searches issues through Redmine's models, in a new project.
Redmine::DefaultData::Loader.load('en') if Redmine::DefaultData::Loader.no_data?
Setting.notified_events = []
user = User.current = User.find_by!(admin: true)
project = Project.create!(name: ARGV[0], identifier: ARGV[0])
common = { project: project, tracker: project.trackers.first, author: user }
parent = Issue.create!(subject: 'Release', **common)

20.times do |number|
  subject = number.even? ? 'Crash on start' : 'Typo'
  issue = Issue.create!(subject: subject, parent_issue_id: parent.id, **common).reload
  issue.init_journal(user, 'Confirmed')
  issue.status = IssueStatus.find_by!(name: 'Closed') if number < 5
  issue.save!
  TimeEntry.create!(issue: issue, user: user, author: user, hours: 1.5, spent_on: Date.today,
                    activity: TimeEntryActivity.first)
end

found = Redmine::Search::Fetcher.new('crash', user, ['issues'], [project]).result_count
open_issues = IssueQuery.new(name: 'Open', project: project).issues.size
puts "found #{found}, open #{open_issues}, hours #{parent.reload.total_spent_hours}"
